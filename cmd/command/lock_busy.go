package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// confirmInterval is the time between two checks that an acquire is waiting in the queue.
	confirmInterval = 100 * time.Millisecond
	// explainTimeout bounds the requests that only improve the message for a busy lock.
	explainTimeout = time.Second
	// namedHolders is how many holders that message names.
	namedHolders = 3
)

var errStillBusy = errors.New("the lock did not become free in time")

// confirmBusy returns errStillBusy as soon as the cluster shows that the session waits in the lock's queue, and another error if
// it does not within the command timeout. The acquire's silence is no evidence: the client also retries refusals and outages.
func (f *lockFlags) confirmBusy(ctx context.Context, c *client.Client, session *client.Session) error {
	ctx, cancel := f.bounded(ctx)
	defer cancel()
	key := fmt.Sprintf("%s/%x", f.name, session.ID())
	for {
		waiting, err := f.isWaiting(ctx, c, key)
		switch {
		case waiting:
			return errStillBusy
		case err != nil:
			return cmp.Or(context.Cause(ctx), err)
		case !timing.Sleep(ctx, confirmInterval):
			return context.Cause(ctx)
		}
	}
}

// isWaiting reports whether a key is in the lock's queue and does not hold the lock.
func (f *lockFlags) isWaiting(ctx context.Context, c *client.Client, key string) (bool, error) {
	entry, err := f.request(ctx, func(ctx context.Context) (*clientv3.GetResponse, error) { return c.Etcd().Get(ctx, key) })
	if err != nil || len(entry.Kvs) == 0 {
		return false, err
	}
	resp, err := f.validate(ctx, c, entry.Kvs[0].CreateRevision)
	return err == nil && !resp.GetValid(), err
}

// validate checks a token, and returns some of the lock's holders. It prefers Validate to Client.Holders, which downloads
// all waiters and nested locks.
func (f *lockFlags) validate(ctx context.Context, c *client.Client, token int64) (*latchkeyv1.ValidateResponse, error) {
	resp, err := f.request(ctx, func(ctx context.Context) (*latchkeyv1.ValidateResponse, error) {
		r := &latchkeyv1.ValidateRequest{LockKey: f.name, FencingToken: token}
		return latchkeyv1.NewLocksClient(c.Etcd().ActiveConnection()).Validate(ctx, r, anySize)
	})
	if status.Code(err) != codes.Unimplemented {
		return resp, err
	}
	holders, err := c.Holders(ctx, f.name) // etcd has no lock service
	resp = &latchkeyv1.ValidateResponse{HolderCount: int32(len(holders))}
	for _, h := range holders {
		resp.Valid = resp.Valid || int64(h.Token) == token
		resp.Holders = append(resp.Holders, &latchkeyv1.Place{
			Key: []byte(h.Key), FencingToken: int64(h.Token), ClientId: h.Client, HolderName: h.Name, Metadata: h.Metadata,
		})
	}
	return resp, err
}

// explainBusy adds the lock's holders to err, and a former holder that keeps it busy. It omits whatever it cannot read.
func (f *lockFlags) explainBusy(ctx context.Context, c *client.Client, err error) error {
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	resp, _ := f.validate(ctx, c, math.MaxInt64) // any token yields the oldest holders; nil after an error
	if holders := resp.GetHolders(); len(holders) > 0 {
		count := max(int(resp.GetHolderCount()), len(holders))
		err = fmt.Errorf("%w; it is held by %s", err, describeHolders(holders, count))
		// Get downloads the whole queue. No former holder can delay an exclusive one, and among many holders it hardly matters.
		if holders[0].GetMode() == latchkeyv1.Mode_EXCLUSIVE && holders[0].GetOf() == 0 || count > len(holders) {
			return err
		}
	}
	state, _ := latchkeyv1.NewLocksClient(c.Etcd().ActiveConnection()).Get(ctx, &latchkeyv1.GetRequest{LockKey: f.name}) // nil after an error
	if state.GetDelayedToken() == 0 {
		return err
	}
	left := time.Duration(state.GetDelayedMs()) * time.Millisecond
	former := fmt.Sprint(state.GetDelayedToken())
	if h := state.GetFormerHolder(); h != nil {
		former = describeHolders([]*latchkeyv1.Place{h}, 1)
	}
	return fmt.Errorf("%w; the %s of former holder %s ends in about %v", err, delayKind(state.GetMinimumHold()), former, left)
}

// describeHolders abbreviates and quotes the holders' texts, which other users have chosen. count includes unlisted holders.
func describeHolders(holders []*latchkeyv1.Place, count int) string {
	var names []string
	for _, h := range holders[:min(len(holders), namedHolders)] {
		details := fmt.Sprint("token ", h.FencingToken)
		if h.ClientId != "" {
			details = fmt.Sprintf("client %q, %s", abbreviate(h.ClientId), details)
		}
		names = append(names, fmt.Sprintf("%q (%s)", abbreviate(cmp.Or(h.Metadata, h.HolderName, string(h.Key))), details))
	}
	text := strings.Join(names, ", ")
	if more := count - len(names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
