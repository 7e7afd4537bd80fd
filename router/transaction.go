package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/contract/leader"
	"github.com/latchkey-db/latchkey/internal/format/commit"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
)

// A write over several shards is a transaction that this node coordinates (internal/format/commit):
//
//  1. All shards that it names hold its keys, side by side; but for the home if that has puts alone.
//  2. What it does is found out on the state that is held, which replicas have after the Prepare.
//  3. Its home commits it, at the number of that command: then it is answered.
//
// The home sees to the rest. What fails before the third step is taken back and made anew, under a
// new id of the same age: of two transactions that meet the younger gives way.

// attempts are the ids of this node.
type attempts struct {
	// boot is drawn from the oracle once, and 0 before.
	boot atomic.Uint64

	mu sync.Mutex
	// last is the newest counter and open are those under way; protected by mu.
	last uint64
	open map[uint64]struct{}
}

// begin returns a new id, and the lowest that is open.
func (a *attempts) begin(node, boot uint64) (id commit.ID, lowWater uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.open == nil {
		a.open = make(map[uint64]struct{})
	}
	a.last++
	a.open[a.last] = struct{}{}
	lowWater = a.last
	for c := range a.open {
		lowWater = min(lowWater, c)
	}
	return commit.ID{Node: node, Boot: boot, Counter: a.last}, lowWater
}

// end says that nothing more is done under an id.
func (a *attempts) end(id commit.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.open, id.Counter)
}

// Coordinates reports whether this node goes on with a transaction.
func (r *Router) Coordinates(id commit.ID) bool {
	a := &r.attempts
	a.mu.Lock()
	defer a.mu.Unlock()
	_, open := a.open[id.Counter]
	return id.Node == r.self && id.Boot == a.boot.Load() && open
}

// bootNumber returns what tells the ids of this process from those of earlier ones.
func (r *Router) bootNumber(ctx context.Context) (uint64, error) {
	boot := &r.attempts.boot
	for boot.Load() == 0 {
		b, err := r.order.Ask(ctx, 1, raft.Leading{})
		if err == nil {
			boot.CompareAndSwap(0, uint64(b.First))
			break
		}
		// It is asked again when there is somebody who answers.
		if _, err := r.newestRevision(ctx); err != nil {
			return 0, err
		}
	}
	return boot.Load(), nil
}

// crossShardEnabled reports whether writes over several shards are carried out: all nodes must know
// how.
func (r *Router) crossShardEnabled() bool {
	return r.crossShardConfigured() && r.system.State().CommitsWide()
}

// crossShardConfigured reports whether the node is configured for writes over several shards. A resharded cluster always is,
// because a split must not make a write fail that worked before.
func (r *Router) crossShardConfigured() bool {
	return r.crossShardWrites || r.system.State().Resharded()
}

// PreparesLess reports whether Prepares take no numbers, and homes that are only put to are not prepared: all
// nodes must know that.
func (r *Router) PreparesLess() bool { return r.system.State().PreparesLess() }

// WritesDeltas reports whether all nodes can read a state with deltas.
func (r *Router) WritesDeltas() bool { return r.system.State().WritesDeltas() }

// WritesJournal reports whether all nodes can read a state with a journal.
func (r *Router) WritesJournal() bool { return r.system.State().WritesJournal() }

// crossShardTxn runs a transaction over several shards, which names keys to write.
func (r *routing) crossShardTxn(ctx context.Context, req *pb.TxnRequest, check func(access) error) (*pb.TxnResponse, error) {
	t, err := r.newClientTxn(req)
	if err != nil {
		return nil, err
	}
	checkAll := func(a access) error {
		if err := check(a); err != nil {
			return err
		}
		for _, p := range t.participants {
			if err := r.mayUse(ctx, a, p.d, p.leases...); err != nil {
				return err
			}
		}
		return nil
	}
	if resp, done, err := r.unchangedTxn(ctx, contract.Single, req, checkAll, t.compares); done {
		return resp, err
	}
	if t.access, err = r.access(ctx); err != nil {
		return nil, err
	}
	if err := checkAll(t.access); err != nil {
		return nil, err
	}
	resp, err := runAttempts(ctx, &t.coordinator, t.attempt)
	if err != nil {
		return nil, err
	}
	r.noteShown(resp.Header)
	return resp, nil
}

// crossShardDelete deletes the keys of a range over several shards.
func (r *routing) crossShardDelete(
	ctx context.Context, req *pb.DeleteRangeRequest, check func(access) error,
) (*pb.DeleteRangeResponse, error) {
	if resp, done, err := r.unchangedDelete(ctx, req, check); done {
		return resp, err
	}
	resp, err := r.crossShardTxn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: req}},
	}}, check)
	if err != nil {
		return nil, err
	}
	deleted := resp.Responses[0].GetResponseDeleteRange()
	deleted.Header = resp.Header
	return deleted, nil
}

// coordinator is what this node goes through with for a transaction over several shards, whatever
// that does.
type coordinator struct {
	r      *routing
	access access
	// participants are the shards of its keys, by id.
	participants []participant
	// primary is the one that decides. unprepared says that it has puts alone, which take place whatever
	// is there, so that it need not be prepared.
	primary    dataShard
	unprepared bool
	// end is the end of a lease that the transaction is, zero for any other.
	end commit.End
	age commit.Age
	// first is the participant that is prepared before the others, nil if none is: an older
	// transaction held keys of it, or a step was overdue there.
	first dataShard
	// stepTimeout is how long a step may take while keys are held: firstStepTimeout until one was overdue.
	stepTimeout time.Duration
}

// clientTxn is a client's transaction over several shards.
type clientTxn struct {
	coordinator

	req *pb.TxnRequest
	// missed are leases that did not exist when an attempt asked for them.
	missed map[int64]bool
}

// participant is a shard of a transaction, with the keys that it names there.
type participant struct {
	d             dataShard
	reads, writes []keys.Span
	leases        []int64
	// blindPuts counts those of the writes that take place, and are answered, whatever is there.
	blindPuts int
}

// newClientTxn sorts what a transaction names by shards.
func (r *routing) newClientTxn(req *pb.TxnRequest) (*clientTxn, error) {
	t := &clientTxn{coordinator: coordinator{r: r}, req: req}
	var failed error
	mvcc.EachSpan(req, func(s keys.Span, write bool) bool {
		if s.Empty() {
			return true
		}
		var parts []part
		if parts, failed = r.parts(s); failed != nil {
			return false
		}
		for _, p := range parts {
			at := t.participant(p.d)
			if write {
				at.writes = append(at.writes, p.span)
			} else {
				at.reads = append(at.reads, p.span)
			}
		}
		return true
	})
	if failed != nil {
		return nil, failed
	}
	mvcc.EachPut(req, func(put *pb.PutRequest) {
		if failed != nil {
			return
		}
		var d dataShard
		if d, failed = r.span(keys.Point(put.Key)); failed != nil {
			return
		}
		at := t.participant(d)
		if put.Lease != 0 && !slices.Contains(at.leases, put.Lease) {
			at.leases = append(at.leases, put.Lease)
		}
		if put.Lease == 0 && !put.IgnoreLease && !put.IgnoreValue && !put.PrevKv {
			at.blindPuts++
		}
	})
	if failed != nil {
		return nil, failed
	}
	slices.SortFunc(t.participants, func(a, b participant) int {
		return cmp.Compare(a.d.ShardID(), b.d.ShardID())
	})
	t.choosePrimary()
	return t, nil
}

// participant returns that of a shard, a new one if there is none.
func (t *coordinator) participant(d dataShard) *participant {
	at := slices.IndexFunc(t.participants, func(p participant) bool { return p.d == d })
	if at < 0 {
		at = len(t.participants)
		t.participants = append(t.participants, participant{d: d})
	}
	return &t.participants[at]
}

// attempt makes one attempt at a transaction, of which open is the lowest that this node has under
// way.
type attempt[T any] func(ctx context.Context, id commit.ID, lowWater uint64) (T, error)

// runAttempts runs a transaction, in as many attempts as it takes within the time of two calls: each of
// its two steps in the log takes as long as a write of one shard.
func runAttempts[T any](ctx context.Context, t *coordinator, try attempt[T]) (done T, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, 2*t.r.timeout, raft.ErrTimeout)
	defer cancel()
	boot, err := t.r.bootNumber(ctx)
	if err != nil {
		return done, err
	}
	t.age.Rev, t.stepTimeout = t.r.shown.Load(), firstStepTimeout
	once := func() (T, error) {
		id, lowWater := t.r.attempts.begin(t.r.self, boot)
		defer t.r.attempts.end(id)
		if t.age.First == (commit.ID{}) {
			t.age.First = id
		}
		return try(ctx, id, lowWater)
	}
	for {
		done, err = once()
		switch {
		case err == nil:
			return done, nil
		case !errors.Is(err, errRetryAttempt):
			return done, t.access.refused(err)
		case ctx.Err() != nil:
			return done, context.Cause(ctx)
		}
	}
}

// errRetryAttempt says that an attempt has certainly changed nothing and that another may.
var errRetryAttempt = errors.New("the transaction attempt was aborted")

// attempt makes one attempt.
func (t *clientTxn) attempt(ctx context.Context, id commit.ID, lowWater uint64) (*pb.TxnResponse, error) {
	missing, err := t.prepare(ctx, id, lowWater)
	if err != nil {
		return nil, err
	}
	l := t.open()
	defer l.close()
	o, err := t.evaluate(ctx, l, missing)
	if errors.Is(err, mvcc.ErrLeaseNotFound) && t.missesMore(missing) || errors.Is(err, mvcc.ErrReplaced) {
		err = errRetryAttempt // homes of leases are to be asked after this attempt was turned away for them
	}
	if err != nil {
		t.abortInBackground(id, false)
		return nil, err
	}
	o.decision.ID = id
	if t.unprepared {
		o.decision.Open = lowWater
	}
	rev, err := t.decide(ctx, &o.decision)
	if err != nil {
		return nil, err
	}
	budget.MeterOf(ctx).Commit()
	resp, err := o.respond(rev)
	if err != nil {
		// It has taken place, but what it has seen is gone.
		return nil, fmt.Errorf("%w (%v)", raft.ErrTimeout, err) //nolint:errorlint // the client hears of an unknown outcome
	}
	return resp, nil
}

// evaluate finds out what the transaction does, and reserves its response.
func (t *clientTxn) evaluate(ctx context.Context, l *view, missing map[int64]bool) (o evaluation, err error) {
	ctx = budget.WithUrgent(ctx) // others wait for its key locks, so its scans must not queue with ordinary ones
	m := budget.MeterOf(ctx)
	m.Restart()
	if err := l.expect(ctx, t.req, (*mvcc.View).EstimateWrite); err != nil {
		return o, err
	}
	if o, err = l.evaluate(ctx, t.req, missing); err != nil || !t.remote() {
		return o, err
	}
	m.Restart()
	return o, l.prefetchResponse(o)
}

// missesMore notes leases that don't exist, and reports whether one is new.
func (t *clientTxn) missesMore(missing map[int64]bool) (more bool) {
	if t.missed == nil {
		t.missed = make(map[int64]bool)
	}
	for id := range missing {
		more = more || !t.missed[id]
		t.missed[id] = true
	}
	return more
}

// guard returns what goes with a step that uses leases, nil where nobody's rights matter.
func (t *coordinator) guard(leases ...int64) *shard.Guard {
	if t.end.Decided {
		return nil
	}
	if !t.end.IsZero() {
		leases = append(leases, t.end.Lease.ID)
	}
	return t.access.guard(leases...)
}

// sendStep has a participant take a step.
func (t *coordinator) sendStep(ctx context.Context, d dataShard, s *shard.Step, g *shard.Guard) (result any, err error) {
	err = t.r.atLeader(ctx, d, func(ctx context.Context, l leader.Leader) error {
		take := func() error {
			result, err = l.Take(ctx, g, s)
			return err
		}
		if s.Prepare == nil || t.end.Decided {
			return take() // a decision frees key locks, and an expiry has no client
		}
		return t.r.inTurn(ctx, d.ShardID(), 1, take)
	})
	return result, err
}

// remote reports whether a participant has no replica on this node.
func (t *coordinator) remote() bool {
	return slices.ContainsFunc(t.participants, func(p participant) bool { return p.d.remote() != nil })
}

// prefetchResponse reads what the response will need from remote participants, while their keys are still locked.
func (l *view) prefetchResponse(o evaluation) error {
	if _, err := o.respond(unknownRev - 1); err != nil {
		return err
	}
	for _, v := range l.views {
		if remote, ok := v.shardView.(*remoteView); ok {
			remote.sealed = true
		}
	}
	return nil
}

// open returns a view of the state that is held.
func (t *coordinator) open() *view {
	l := &view{r: t.r, compacted: t.r.system.State().Order.Compacted, views: make([]opened, 0, len(t.participants))}
	for _, p := range t.participants {
		v := p.d.newestView()
		v.Forget(l.compacted)
		l.views = append(l.views, opened{p.d, v})
	}
	return l
}

// decide has the home commit the transaction, and returns its revision. Unless the error is of
// an unknown outcome the transaction certainly does not take place. After an error the keys are given
// back, where it does not.
func (t *coordinator) decide(ctx context.Context, d *commit.Decision) (rev int64, err error) {
	if !t.awaitPrimaryLeader(ctx) {
		t.abortInBackground(d.ID, false)
		t.first = t.primary
		return 0, errRetryAttempt
	}
	defer func() {
		if err != nil {
			t.abortInBackground(d.ID, true)
		}
	}()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := t.onStepTimeout(ctx, t.primary, func() {
		// The home keeps the outcome while the attempt is open, and only so long does the answer count here.
		if out, err := t.r.abort(ctx, t.primary, d.ID); err == nil && out.Rev == 0 {
			cancel(errStepTimeout)
		}
	})
	defer stop()
	result, err := t.sendStep(ctx, t.primary, &shard.Step{Decision: d}, t.guard())
	switch {
	case errors.Is(err, errStepTimeout):
		t.extendStepTimeout(t.stepTimeout)
		fallthrough
	case errors.Is(err, shard.ErrYounger):
		t.first = t.primary
		return 0, errRetryAttempt
	case errors.Is(err, shard.ErrAborted):
		return 0, errRetryAttempt
	case err != nil:
		return 0, err
	}
	o, ok := result.(commit.Outcome)
	if !ok {
		return 0, fmt.Errorf("decide: unexpected result type %T", result)
	}
	return o.Rev, nil
}

// abortInBackground has the participants let the keys go, in the background: what it does not reach asks
// the home in time. Where the home may have decided it is asked first.
func (t *coordinator) abortInBackground(id commit.ID, perhapsDecided bool) {
	participants := slices.Clone(t.participants)
	primary := t.primary
	_ = t.r.running.run(func(ctx context.Context) {
		ctx, cancel := t.r.bounded(ctx)
		defer cancel()
		if perhapsDecided {
			if out, err := t.r.abort(ctx, primary, id); err != nil || out.Rev != 0 {
				return
			}
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		for _, p := range participants {
			if p.d != primary || !perhapsDecided {
				wg.Go(func() { _, _ = t.r.abort(ctx, p.d, id) })
			}
		}
	})
}

// abort has a participant abort an attempt, and returns what became of it there.
func (r *Router) abort(ctx context.Context, d dataShard, id commit.ID) (out commit.Outcome, err error) {
	err = r.atLeader(ctx, d, func(ctx context.Context, l leader.Leader) error {
		out, err = l.Abort(ctx, id)
		return err
	})
	return out, err
}

// Finish has a shard make the changes of transactions that are committed. A retired shard has made them,
// because it froze without key locks.
func (r *Router) Finish(ctx context.Context, shardID uint64, list []commit.Finish) error {
	return r.unlessRetired(ctx, shardID, func(_ *routing, d dataShard) error {
		return r.atLeader(ctx, d, func(ctx context.Context, l leader.Leader) error { return l.Finish(ctx, list) })
	})
}

// Settled asks a transaction's home what became of it, for a participant that still holds its keys. If the
// home has been retired, the transaction is aborted: a home freezes only after all participants have
// finished what it committed. A coordinator must not reason that way.
func (r *Router) Settled(ctx context.Context, primary uint64, id commit.ID) (out commit.Outcome, err error) {
	err = r.unlessRetired(ctx, primary, func(_ *routing, d dataShard) error {
		return r.atLeader(ctx, d, func(ctx context.Context, l leader.Leader) (err error) {
			out, err = l.Settled(ctx, id)
			return err
		})
	})
	return out, err
}

// Open reports whether the node that coordinates a transaction says that it still does.
func (r *Router) Open(ctx context.Context, id commit.ID) bool {
	if id.Node == r.self {
		return r.Coordinates(id)
	}
	return r.leaders != nil && r.leaders.Open(ctx, id)
}
