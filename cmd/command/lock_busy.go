package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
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
	holders, err := f.holders(ctx, c)
	if err != nil {
		return false, err
	}
	return !slices.ContainsFunc(holders, func(h *latchkeyv1.Place) bool { return string(h.Key) == key }), nil
}

// holders returns the lock's holders. It prefers Validate to Client.Holders, which downloads all waiters and nested locks.
func (f *lockFlags) holders(ctx context.Context, c *client.Client) ([]*latchkeyv1.Place, error) {
	resp, err := f.request(ctx, func(ctx context.Context) (*latchkeyv1.ValidateResponse, error) {
		anyToken := &latchkeyv1.ValidateRequest{LockKey: f.name, FencingToken: 1}
		return latchkeyv1.NewLocksClient(c.Etcd().ActiveConnection()).Validate(ctx, anyToken, anySize)
	})
	if status.Code(err) != codes.Unimplemented {
		return resp.GetHolders(), err
	}
	holders, err := c.Holders(ctx, f.name) // etcd has no lock service
	var places []*latchkeyv1.Place
	for _, h := range holders {
		places = append(places, &latchkeyv1.Place{Key: []byte(h.Key), FencingToken: int64(h.Token), ClientId: h.Client, HolderName: h.Name, Metadata: h.Metadata})
	}
	return places, err
}

// explainBusy adds the lock's holders to err, and a former holder that keeps it busy. It omits whatever it cannot read.
func (f *lockFlags) explainBusy(ctx context.Context, c *client.Client, err error) error {
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	if holders, _ := f.holders(ctx, c); len(holders) > 0 {
		err = fmt.Errorf("%w; it is held by %s", err, describeHolders(holders))
	}
	state, _ := latchkeyv1.NewLocksClient(c.Etcd().ActiveConnection()).Get(ctx, &latchkeyv1.GetRequest{LockKey: f.name}) // nil after an error
	if state.GetDelayedToken() == 0 {
		return err
	}
	left := time.Duration(state.GetDelayedMs()) * time.Millisecond
	return fmt.Errorf("%w; the %s of former holder %d ends in about %v", err, delayKind(state.GetMinimumHold()), state.GetDelayedToken(), left)
}

// describeHolders abbreviates and quotes the holders' texts, which other users have chosen.
func describeHolders(holders []*latchkeyv1.Place) string {
	var names []string
	for _, h := range holders[:min(len(holders), namedHolders)] {
		details := fmt.Sprint("token ", h.FencingToken)
		if h.ClientId != "" {
			details = fmt.Sprintf("client %q, %s", abbreviate(h.ClientId), details)
		}
		names = append(names, fmt.Sprintf("%q (%s)", abbreviate(cmp.Or(h.Metadata, h.HolderName, string(h.Key))), details))
	}
	text := strings.Join(names, ", ")
	if more := len(holders) - len(names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
