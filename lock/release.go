package lock

import (
	"context"
	"errors"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/router"
)

var (
	// ErrNotHolder is returned if the client does not hold the lock with the given token.
	ErrNotHolder = errors.New("lock: the client does not hold the lock with this token")
	// ErrUnknownRequest is returned for the release of a request that has no hold on the lock.
	ErrUnknownRequest = errors.New("lock: the request has no hold on this lock")
)

// Release releases the hold of a request, or the newest hold if request is empty, and returns the
// number of holds left. The last hold frees the lock. Releasing a lock that was already released or has
// expired succeeds and changes nothing.
func (s *Service) Release(ctx context.Context, name, client string, token int64, request string) (holds int, err error) {
	if err := checkRelease(name, client, token, request); err != nil {
		return 0, err
	}
	load := func() (*Standing, error) { return s.find(ctx, name, token) }
	err = s.update(ctx, s.hint(ctx, name, client, token), load, func(e *Standing) (c *lockcmd.Command, err error) {
		c, holds, err = e.releaseCommand(client, request)
		return c, err
	})
	return holds, err
}

func checkRelease(name, client string, token int64, request string) error {
	if err := checkToken(name, client, token); err != nil {
		return err
	}
	if len(request) > MaxClient {
		return tooLong("request_id", MaxClient)
	}
	return nil
}

// releaseCommand returns the command that releases a hold, or nil if there is nothing to do, and the holds that
// are left. It changes e, which may be nil.
func (e *Standing) releaseCommand(client, request string) (_ *lockcmd.Command, holds int, _ error) {
	if e == nil || e.Auxiliary {
		return nil, 0, nil
	}
	if e.Client != client {
		return nil, 0, ErrNotHolder
	}
	named := request == "" || callIndex(e.Calls, request) >= 0
	e.Calls = active(e.Calls)
	if len(e.Calls) == 0 && named {
		return e.deleteCommand(), 0, nil // a parked entry, or one of etcd's recipes
	}
	holds = len(e.Calls)
	i := holds - 1
	if request != "" {
		i = callIndex(e.Calls, request)
	} else if i >= 0 && e.Calls[i].ID == etcdRequest {
		i-- // that hold ends with Unlock
	}
	switch {
	case i < 0 && (request == "" || wasReleased(&e.Entry, request)):
		return nil, holds, nil
	case i < 0:
		return nil, holds, ErrUnknownRequest
	case holds == 1:
		return e.deleteCommand(), 0, nil
	}
	e.Released = append(e.Released[max(0, len(e.Released)+1-maxReleased):], digest(e.Calls[i].ID))
	e.Calls = slices.Delete(e.Calls, i, i+1)
	return e.putCommand(), holds - 1, nil
}

// ForceRelease removes the holder or waiter with a token, and lifts that token's lock delay and minimum
// hold. The reason is written first, so that watches can report it with the removal.
func (s *Service) ForceRelease(ctx context.Context, name string, token int64, reason string) error {
	if err := checkToken(name, "", token); err != nil {
		return err
	}
	if len(reason) > MaxMetadata {
		return tooLong("reason", MaxMetadata)
	}
	load := func() (*Standing, error) { return s.find(ctx, name, token) }
	e, err := load()
	if err != nil {
		return err
	}
	if e == nil {
		return ErrNotHolder
	}
	if reason != "" {
		if err := s.recordReason(ctx, e, load, reason); err != nil {
			return err
		}
		e = nil
	}
	for more := true; more && err == nil; e = nil {
		err = s.update(ctx, e, load, func(e *Standing) (*lockcmd.Command, error) {
			// An expired holder can leave both a lock-delay key and a hold key.
			more = e != nil && e.Auxiliary
			if e == nil {
				return nil, nil
			}
			return e.liftCommand(), nil
		})
	}
	return err
}

// reasonSuffix follows the key of an entry of etcd's recipes in the key that carries the reason for its
// force-release.
const reasonSuffix = "-latchkey.reason"

// recordReason puts the reason for a force-release into the history of a queue.
func (s *Service) recordReason(ctx context.Context, e *Standing, load func() (*Standing, error), reason string) error {
	if len(e.Calls) == 0 && !e.Auxiliary {
		// The value belongs to the entry's owner, and an election's observers read it. So the reason goes
		// into a key that is put and deleted at one revision: no read ever sees it, and it blocks nobody.
		// etcd's calls cannot express that, so the reason is lost if the command is unsupported.
		key, value := []byte(e.Key+reasonSuffix), Entry{Reason: reason}
		_, err := router.WriteOne[*lockcmd.Result](ctx, s.store, &lockcmd.Command{
			Key: []byte(e.Key), ModRevision: e.mod, Ops: []*lockcmd.Op{{Key: key, Value: value.Value()}, {Key: key, Delete: true}},
		}, router.BeyondQuota)
		return err
	}
	return s.update(ctx, e, load, func(e *Standing) (*lockcmd.Command, error) {
		if e == nil || len(e.Calls) == 0 {
			return nil, nil
		}
		e.Reason = reason
		return e.putCommand(), nil
	})
}
