package lock

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// maxTimed bounds the minimum holds that one node ends punctually. Further ones end with their leases.
	maxTimed = MaxWaiters
	// maxTransit bounds the allowance for the latency of a grant's response, which is 5% of the minimum.
	maxTransit = 100 * time.Millisecond
	// promptStart is how long the start of a minimum may take without another renewal. The countdown is that much longer.
	promptStart = 250 * time.Millisecond
)

// countdown is a started minimum hold.
type countdown struct {
	key string
	// mod is the mod revision of the key after the start.
	lease, mod int64
	minimum    time.Duration
}

func (c *countdown) duration() time.Duration { return c.minimum + min(c.minimum/20, maxTransit) }

// startMinimums starts the minimum holds of an attempt that has all its locks, and reports them in the grants.
func (a *attempt) startMinimums(ctx context.Context, grants []*Grant) error {
	began, started := time.Now(), make([]*countdown, len(grants))
	err := eachTicket(a.tickets, func(i int, t *ticket) (err error) {
		started[i], err = t.startMinimum(ctx)
		return err
	})
	if err == nil && time.Since(began) > promptStart {
		err = eachTicket(a.tickets, func(i int, t *ticket) (err error) {
			if grants[i], err = t.confirm(ctx); err != nil || started[i] == nil {
				return err
			}
			if _, err = a.s.renewLease(ctx, started[i].lease); errors.Is(err, ErrLost) {
				started[i], err = t.startMinimum(ctx) // another attempt may have replaced the lease
			}
			return err
		})
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	for i, c := range started {
		if c != nil {
			grants[i].Minimum = c.minimum
			a.s.endOnTime(ctx, c)
		}
	}
	return nil
}

// startMinimum starts or restarts the minimum of a ticket that holds its lock. It returns nil if the hold key is gone.
func (t *ticket) startMinimum(ctx context.Context) (*countdown, error) {
	for t.entry.Minimum != nil {
		if c, err := t.moveHoldKey(ctx); c != nil || err != nil {
			return c, err
		}
		switch e, _, err := t.s.load(ctx, t.key); {
		case err != nil:
			return nil, err
		case e == nil || e.Token != t.entry.Token || callIndex(e.Calls, t.request) < 0:
			return nil, ErrLost
		case e.mod == t.entry.mod:
			return nil, nil
		default:
			t.entry = e
		}
	}
	return nil, nil
}

// moveHoldKey attaches the hold key to a new countdown. It returns nil if the entry has changed or the key is gone.
// The quota has admitted both keys already.
func (t *ticket) moveHoldKey(ctx context.Context) (*countdown, error) {
	ctx, done := timing.Outlast(ctx, MaxDeparture)
	defer done()
	s, e, old := t.s, *t.entry, t.entry.Minimum
	key, hold := []byte(e.Key), []byte(old.Key)
	millis := max(old.Millis, (t.r.Minimum + time.Millisecond - 1).Milliseconds())
	c := &countdown{key: old.Key, lease: keys.CountdownNear(s.store.LeaseNear(hold)), minimum: time.Duration(millis) * time.Millisecond}
	began, ttl := time.Now(), seconds(c.duration()+promptStart)
	if _, err := s.store.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: c.lease, TTL: ttl}, router.BeyondQuota); err != nil {
		return nil, err
	}
	e.Minimum = &queue.Minimum{Key: c.key, Lease: c.lease, Millis: millis}
	resp, err := s.txn(ctx, &pb.TxnRequest{
		Compare: append([]*pb.Compare{modified(key, e.mod)}, created(hold, e.Token)...),
		Success: []*pb.RequestOp{
			putOp(&pb.PutRequest{Key: key, Value: e.Value(), Lease: e.Lease}),
			putOp(&pb.PutRequest{Key: hold, Value: e.holdValue(e.AsOwner()), Lease: c.lease}),
		},
	}, router.BeyondQuota)
	switch {
	case err != nil && !notApplied(err):
		return nil, err
	case err != nil && seconds(time.Since(began)) > ttl:
		return nil, raft.ErrTimeout // the countdown has expired, which the client must not mistake for its session
	case err != nil || !resp.Succeeded:
		s.discardLease(ctx, e.Key, c.lease)
		return nil, err
	}
	e.mod, c.mod, t.entry = resp.Header.Revision, resp.Header.Revision, &e
	if old.Lease != 0 {
		// The command depends on a key that never exists, so that it survives a concurrent start. If it fails, the lease expires.
		_, _ = s.execute(ctx, &lockcmd.Command{Key: []byte(c.key + "-"), Revokes: []int64{old.Lease}}, router.BeyondQuota)
	}
	return c, nil
}

// endOnTime deletes a hold key after its minimum, unless it has started again. Its lease alone would round the minimum
// up to whole seconds, and prolong it at each leader change.
func (s *Service) endOnTime(ctx context.Context, c *countdown) {
	limit, ok := s.timed.TryAcquire(ctx, 1)
	if !ok {
		return
	}
	hold := Standing{Key: c.key, Lease: c.lease, Auxiliary: true, mod: c.mod}
	s.background(&limit, func() {
		s.persist(c.duration(), c.key, func(ctx context.Context) error {
			_, err := s.execute(ctx, hold.deleteCommand(), router.BeyondQuota)
			return err
		})
	})
}
