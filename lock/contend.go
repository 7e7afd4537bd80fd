package lock

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// etcdRequest is the request ID of the hold that Lock adds to an entry of the lock API.
const etcdRequest = "etcd.Lock"

// contender is one call of Lock or Campaign. Other calls of its lease share its queue entry, whose value cannot list
// them. So the call that wrote the key last owns the entry; see docs/design/locks.md.
type contender struct {
	EntryRef

	s      *Service
	prefix string
	// campaigns is set for Campaign, which stores value.
	campaigns bool
	value     []byte
	// attempt is set once the call may be listed in an entry of the lock API.
	attempt string

	// mod is the revision of the call's last write to any other entry, or 0.
	mod int64
	// removable is set if no other call can have returned a grant while the key has that mod revision.
	removable bool
	// waited is set once the call's turn has come after a wait.
	waited bool

	// kv is the entry as last seen. first is set if it was the head of the queue by then, and behind if the last
	// transaction saw another key ahead. A transaction cannot read a divided queue.
	kv            *mvccpb.KeyValue
	first, behind bool
	// entered is the header of the call's first transaction, and header the latest one.
	entered, header *pb.ResponseHeader
}

// contend returns when the lease heads the queue and no other call's cancellation can remove its entry.
func (c *contender) contend(ctx context.Context, lease int64) error {
	c.EntryRef = EntryRef{Key: c.prefix + strconv.FormatInt(lease, 16), Lease: lease}
	err := c.enter(ctx)
	if err == nil && !c.first {
		err = c.await(ctx)
	}
	if err == nil && c.s.inherited(c.EntryRef) {
		err = keyspace.ErrInherited
	}
	if err == nil && !c.owns() {
		err = c.claim(ctx, false)
	}
	if err == nil && (c.removable || c.attempt != "") {
		err = ctx.Err() // the caller would never learn of its grant
	}
	if err != nil && !errors.Is(err, ErrLost) && (c.mod != 0 || c.attempt != "") {
		_ = c.s.leave(ctx, strings.TrimSuffix(c.prefix, "/"), c.Key, c.withdraw) // leave retries in the background
	}
	return err
}

// enter creates the entry, or claims the existing one.
func (c *contender) enter(ctx context.Context) error {
	for {
		c.kv, c.first, c.attempt = nil, false, ""
		wrote, err := c.write(ctx, c.value, c.Lease)
		if err != nil {
			return err
		}
		c.Token, c.entered = c.kv.CreateRevision, c.header
		if wrote {
			c.mod, c.removable = c.Token, true
			return nil
		}
		if c.s.inherited(c.EntryRef) {
			return keyspace.ErrInherited
		}
		// The entry's owner may withdraw it before the claim.
		if err := c.claim(ctx, c.campaigns); !errors.Is(err, ErrLost) {
			return err
		}
	}
}

// owns reports whether only this call could have withdrawn the entry when it was last seen.
func (c *contender) owns() bool {
	if c.attempt == "" {
		return c.kv.ModRevision == c.mod
	}
	calls := standingOf(c.kv).Calls
	i := callIndex(calls, etcdRequest)
	return i >= 0 && slices.Contains(strings.Fields(calls[i].Attempt), c.attempt)
}

// claim rewrites an existing entry, which voids the withdrawals of older calls. It stores the call's value if proclaim is set.
func (c *contender) claim(ctx context.Context, proclaim bool) error {
	for {
		value, lease, listing := c.kv.Value, c.kv.Lease, written(c.kv)
		switch e := standingOf(c.kv); {
		case listing && c.campaigns, !c.campaigns && e.Sharable():
			return ErrOtherMode
		case listing:
			if c.attempt == "" {
				c.attempt = rand.Text()[:attemptIDLength]
			}
			e.Calls = withAttempt(e.Calls, etcdRequest, c.attempt)
			value = e.Value()
		case proclaim && !bytes.Equal(value, c.value):
			value, lease = c.value, c.Lease
		}
		if !listing {
			c.attempt = ""
		}
		same := bytes.Equal(value, c.kv.Value)
		wrote, err := c.write(ctx, value, lease)
		switch {
		case err != nil:
			return err
		case c.kv.GetCreateRevision() != c.Token:
			return ErrLost
		case wrote && !listing:
			c.mod, c.removable = c.kv.ModRevision, c.behind
			_ = c.checkWaiting(ctx) // for a divided queue; withdraw tries again
			return nil
		case wrote, same && !listing:
			// A write that has overtaken this one voids the same withdrawals.
			return nil
		}
	}
}

// write stores the entry unless it differs from kv, and updates kv. It awaits the outcome even if the caller hangs up,
// because only the outcome tells whether the call owns the entry.
func (c *contender) write(ctx context.Context, value []byte, lease int64) (wrote bool, _ error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	ctx, done := timing.Outlast(ctx, MaxDeparture)
	defer done()
	key := []byte(c.Key)
	var head []*pb.RequestOp
	if r := c.head(); !c.s.store.Divided(r.Key, r.RangeEnd) {
		head = append(head, rangeOp(r))
	}
	compare := unchanged(key, c.kv)
	if c.attempt != "" || c.waited {
		// This form is exempt from tenant quotas, like any change to an entry of the lock API. A waiter passed them on arrival.
		compare = []*pb.Compare{modified(key, c.kv.ModRevision)}
	}
	resp, err := c.s.txn(ctx, &pb.TxnRequest{
		Compare: compare,
		Success: append([]*pb.RequestOp{putOp(&pb.PutRequest{Key: key, Value: value, Lease: lease})}, head...),
		Failure: append([]*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: key})}, head...),
	}, router.WithinQuota)
	if err != nil {
		return false, err
	}
	c.header = resp.Header
	if rev := resp.Header.Revision; resp.Succeeded {
		c.kv = &mvccpb.KeyValue{Key: key, Value: value, Lease: lease, CreateRevision: cmp.Or(c.kv.GetCreateRevision(), rev), ModRevision: rev}
	} else {
		c.kv = firstKey(resp.Responses[0].GetResponseRange())
	}
	c.behind = false
	if head != nil {
		c.first = firstKey(resp.Responses[1].GetResponseRange()).GetCreateRevision() == c.kv.GetCreateRevision()
		c.behind = !c.first
	}
	return resp.Succeeded, nil
}

// head returns a request for the first key of the queue.
func (c *contender) head() *pb.RangeRequest {
	r := oldest(c.prefix)
	r.KeysOnly = true
	return r
}

// checkWaiting makes a claimed entry removable if a linearizable read finds another key ahead of it.
func (c *contender) checkWaiting(ctx context.Context) error {
	if c.first || c.removable {
		return nil
	}
	ctx, done := timing.Outlast(auth.With(ctx, auth.Server), MaxDeparture)
	defer done()
	resp, err := c.s.store.Read(ctx, router.Query{Range: c.head()})
	if err != nil {
		return err
	}
	switch head := firstKey(resp); {
	case head == nil:
	case head.CreateRevision < c.Token:
		c.removable = true
	case head.CreateRevision == c.Token && head.ModRevision == c.mod:
		c.first, c.header = true, resp.Header
	}
	return nil
}

// await waits until the entry heads its queue, and confirms that it still exists.
func (c *contender) await(ctx context.Context) error {
	w := &waiter{key: c.Key, created: c.Token, alone: true, turn: make(chan turn, 1)}
	leave, err := c.s.subscribe(c.prefix, w)
	if err != nil {
		return err
	}
	defer leave()
	t := w.awaitTurn(ctx)
	if t.err != nil {
		return t.err
	}
	kv, header, err := c.s.read(ctx, c.Key)
	if err != nil {
		return err
	}
	if kv.GetCreateRevision() != c.Token {
		return ErrLost
	}
	// The read covers the entry's shard alone, whose revision may be below that of a release in another.
	header.Revision = max(header.Revision, t.rev)
	c.kv, c.first, c.waited, c.header = kv, true, true, header
	return nil
}

// awaitTurn returns the waiter's turn, or one with the error that has ended the wait.
func (w *waiter) awaitTurn(ctx context.Context) turn {
	for {
		select {
		case t := <-w.turn:
			return t
		case <-w.access.Changed():
			if err := w.access.CheckWaiter(ctx); err != nil {
				return turn{err: err}
			}
		case <-ctx.Done():
			return turn{err: ctx.Err()}
		}
	}
}

// withdraw removes a failed call from the queue. It is idempotent.
func (c *contender) withdraw(ctx context.Context) error {
	if c.attempt != "" {
		load := func() (*Standing, error) {
			e, _, err := c.s.load(ctx, c.Key)
			return e, err
		}
		return c.s.update(ctx, nil, load, func(e *Standing) (*lockcmd.Command, error) { return e.without(etcdRequest, c.attempt, alone), nil })
	}
	if err := c.checkWaiting(ctx); err != nil || !c.removable {
		return err
	}
	_, err := c.s.deleteAt(ctx, []byte(c.Key), c.mod)
	return err
}
