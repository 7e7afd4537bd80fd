package shard

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/commit"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

const (
	// maxFinishes and maxFinishOps bound the transactions and operations of one Finish. One transaction always fits.
	maxFinishes  = 256
	maxFinishOps = 4096
	// maxFinishBytes bounds the encoded operations of one Finish, far below raft.MaxPayload. One transaction always fits.
	maxFinishBytes = 4 << 20
	// finishRetryPause is the delay before a failed Finish is retried.
	finishRetryPause = 20 * time.Millisecond
	// inDoubtTicks is how long a transaction stays prepared before each query to its primary shard.
	inDoubtTicks = 3
)

// resolver completes cross-shard transactions while this node leads the shard. On a primary shard, it sends Finish to
// the other participants of committed transactions, and then deletes their records. On a participant, it asks the
// primary about transactions that stay prepared too long. Every step is idempotent, so a new leader resumes from the
// replicated state.
type resolver struct {
	d  *Data
	wg sync.WaitGroup

	mu sync.Mutex
	// term is nil unless this node leads. mu protects it, its contents and closed.
	term   *resolverTerm
	closed bool
}

// resolverTerm is the resolver's state for one leadership term.
type resolverTerm struct {
	ctx    context.Context //nolint:containedctx // lasts as long as the term
	cancel context.CancelFunc
	// lanes has an independent queue for each participant.
	lanes map[uint64]*finishLane
	// remaining counts the participants that have yet to finish each transaction.
	remaining map[commit.ID]int
	// finished lists the transactions that all participants have applied. forgetting is set while a command to delete their
	// records is in flight. Deleting finished[:awaited] is urgent, because it blocks a Freeze or the end of a lease.
	finished   []commit.ID
	forgetting bool
	awaited    int
	// lockedTicks counts each prepared transaction's ticks since its Prepare or the last query to its primary. querying
	// has the transactions with a query in flight.
	lockedTicks map[commit.ID]int
	querying    map[commit.ID]struct{}
}

// finishLane is a FIFO queue of the committed transactions that one participant has yet to apply.
type finishLane struct {
	list []commit.Finish
	// running is set while a goroutine drains the lane.
	running bool
}

func newResolver(d *Data) *resolver { return &resolver{d: d} }

// began starts a leadership term, and queues the transactions that are already committed.
func (r *resolver) began() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endedLocked()
	if r.closed {
		return
	}
	t := &resolverTerm{
		lanes: make(map[uint64]*finishLane), remaining: make(map[commit.ID]int),
		lockedTicks: make(map[commit.ID]int), querying: make(map[commit.ID]struct{}),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	r.term = t
	for id, c := range r.d.transactions.AllCommitted() {
		r.addLocked(id, c)
	}
	for id := range r.d.transactions.AllHeld() {
		t.lockedTicks[id] = inDoubtTicks // prepared in an earlier term, so query at the first tick
	}
	r.startLocked()
}

// ended cancels the term's work.
func (r *resolver) ended() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endedLocked()
}

// endedLocked cancels the term's work. r.mu must be held.
func (r *resolver) endedLocked() {
	if r.term != nil {
		r.term.cancel()
		r.term = nil
	}
}

func (r *resolver) close() {
	r.mu.Lock()
	r.closed = true
	r.endedLocked()
	r.mu.Unlock()
	r.wg.Wait()
}

// decided queues transactions that have just committed.
func (r *resolver) decided(ids []commit.ID) {
	if len(ids) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.term == nil {
		return
	}
	for _, id := range ids {
		if c, ok := r.d.transactions.Committed(id); ok {
			r.addLocked(id, c)
		}
	}
	r.startLocked()
}

// addLocked queues a committed transaction for its participants, unless it is queued. r.mu must be held.
func (r *resolver) addLocked(id commit.ID, c commit.Committed) {
	t := r.term
	if t.remaining[id] > 0 {
		return
	}
	for _, share := range c.Shares {
		l := t.lanes[share.ShardID]
		if l == nil {
			l = &finishLane{}
			t.lanes[share.ShardID] = l
		}
		l.list = append(l.list, commit.Finish{ID: id, Rev: c.Rev, Ops: share.Ops})
		t.remaining[id]++
	}
	if t.remaining[id] == 0 {
		t.finished = append(t.finished, id)
	}
}

// tick starts or retries pending work on each of the leader's ticks.
func (r *resolver) tick() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.term == nil {
		return
	}
	r.startLocked()
	r.forgetLocked()
	r.checkInDoubtLocked()
}

// hurry deletes the records of finished transactions without waiting for the next tick.
func (r *resolver) hurry() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t := r.term; t != nil {
		t.awaited = len(t.finished)
		r.forgetLocked()
	}
}

// startLocked starts workers for the non-empty lanes. r.mu must be held.
func (r *resolver) startLocked() {
	if r.d.others.Load() == nil {
		return
	}
	for shardID, l := range r.term.lanes {
		if !l.running && len(l.list) > 0 {
			l.running = true
			t := r.term
			r.wg.Go(func() { r.finish(t, shardID, l) })
		}
	}
}

// finish sends a lane's transactions to its participant, until the lane is empty or the term ends.
func (r *resolver) finish(t *resolverTerm, shardID uint64, l *finishLane) {
	for {
		list := r.next(t, l)
		if len(list) == 0 {
			return
		}
		err := (*r.d.others.Load()).Finish(t.ctx, shardID, list)
		if err == nil {
			r.finished(t, l, len(list))
			continue
		}
		if !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrStopped) && t.ctx.Err() == nil {
			r.d.log.Warn("cannot finish committed transactions; retrying",
				slog.Uint64("at", shardID), slog.Any("error", err))
		}
		timing.Sleep(t.ctx, finishRetryPause)
	}
}

// next returns a lane's next batch without removing it. If the lane is empty, it marks the worker as stopped.
func (r *resolver) next(t *resolverTerm, l *finishLane) []commit.Finish {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.term != t {
		return nil
	}
	l.running = len(l.list) > 0
	ops, bytes := 0, 0
	for n, f := range l.list {
		ops, bytes = ops+f.Ops.Len(), bytes+len(f.Ops)
		if n == maxFinishes || n > 0 && (ops > maxFinishOps || bytes > maxFinishBytes) {
			return l.list[:n]
		}
	}
	return l.list
}

// finished removes a lane's first n transactions. Those that are in no other lane are queued for deletion.
func (r *resolver) finished(t *resolverTerm, l *finishLane, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.term != t {
		return
	}
	for _, f := range l.list[:n] {
		if t.remaining[f.ID]--; t.remaining[f.ID] == 0 {
			delete(t.remaining, f.ID)
			t.finished = append(t.finished, f.ID)
			if c, _ := r.d.transactions.Committed(f.ID); c.Ended != (lease.Ref{}) {
				t.awaited = len(t.finished)
			}
		}
	}
	if l.list = l.list[n:]; len(l.list) == 0 {
		l.list = nil
	}
	if t.forgetsNow() {
		r.forgetLocked()
	}
}

// forgetsNow reports whether to delete the records of finished transactions without waiting for the next tick. It is true if they
// fill a command or block a caller. For example, a transaction that ends a lease blocks grants and renewals of that lease ID.
func (t *resolverTerm) forgetsNow() bool { return t.awaited > 0 || len(t.finished) >= maxFinishes }

// forgetLocked proposes to delete the records of finished transactions. A command for each would cost as much as its
// commit, so deletions are batched per tick unless forgetsNow is true. r.mu must be held.
func (r *resolver) forgetLocked() {
	t := r.term
	if t.forgetting || len(t.finished) == 0 {
		return
	}
	ids := t.finished[:min(len(t.finished), maxFinishes)]
	settled := func(_ any, err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		t.forgetting = false
		if err != nil || r.term != t {
			return // the next tick tries again
		}
		if t.finished = t.finished[len(ids):]; len(t.finished) == 0 {
			t.finished = nil
		}
		t.awaited = max(0, t.awaited-len(ids))
		if t.forgetsNow() {
			r.forgetLocked()
		}
	}
	p := raft.Proposal{Kind: raft.Kind(kindForgetCommitted), Payload: commit.AppendIDs(nil, ids...)}
	if !t.forgetsNow() {
		p.Patience = raft.Unawaited
	}
	t.forgetting = r.d.replica.SubmitLater(p, nil, settled) == nil
}

// checkInDoubtLocked queries the primaries of transactions that have been prepared for inDoubtTicks. r.mu must be held.
func (r *resolver) checkInDoubtLocked() {
	t := r.term
	held := r.d.transactions.AllHeld()
	for id := range t.lockedTicks {
		if _, ok := held[id]; !ok {
			delete(t.lockedTicks, id)
		}
	}
	if r.d.others.Load() == nil {
		return
	}
	for id, h := range held {
		if t.lockedTicks[id]++; t.lockedTicks[id] < inDoubtTicks {
			continue
		}
		if _, asked := t.querying[id]; asked {
			continue
		}
		t.lockedTicks[id] = 0
		t.querying[id] = struct{}{}
		r.wg.Go(func() {
			r.queryPrimary(t, id, h.Home)
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(t.querying, id)
		})
	}
}

// queryPrimary asks a transaction's primary shard for the outcome, and releases the local key locks after an abort.
// After a commit, the primary sends Finish itself.
func (r *resolver) queryPrimary(t *resolverTerm, id commit.ID, primary uint64) {
	out, err := (*r.d.others.Load()).Settled(t.ctx, primary, id)
	if err != nil || out.Rev != 0 || primary == r.d.replica.ShardID() {
		return
	}
	if _, err := r.d.Abort(t.ctx, id); err != nil && t.ctx.Err() == nil {
		r.d.log.Warn("cannot release the key locks of an aborted transaction; retrying", slog.Any("error", err))
	}
}
