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
	// maxFinishes and maxFinishOps bound what one command finishes: transactions, and
	// operations as far as one transaction fits.
	maxFinishes  = 256
	maxFinishOps = 4096
	// maxFinishBytes bounds the encoded operations in the same way, far below raft.MaxPayload.
	maxFinishBytes = 4 << 20
	// finishRetryPause lies between an attempt that failed and the next.
	finishRetryPause = 20 * time.Millisecond
	// inDoubtTicks is after how many ticks of holding keys a transaction's home is asked what
	// became of it, and again.
	inDoubtTicks = 3
)

// resolver sees, while this node leads a shard, that transactions over several shards come to
// an end: it has the other participants of those that the shard has committed make their
// changes, then forgets them; and it asks the homes of those that hold keys here for long.
// Every step may be repeated, so that a new leader resumes what it finds.
type resolver struct {
	d  *Data
	wg sync.WaitGroup

	mu sync.Mutex
	// term is nil while this node does not lead. Protected by mu, with all that is in it;
	// closed too.
	term   *resolverTerm
	closed bool
}

// resolverTerm is what a leader has to do in one term.
type resolverTerm struct {
	ctx    context.Context //nolint:containedctx // lasts as long as the term
	cancel context.CancelFunc
	// lanes lead to the participants. None waits for another.
	lanes map[uint64]*finishLane
	// remaining counts the lanes that a transaction is in.
	remaining map[commit.ID]int
	// finished are the transactions that all have finished; forgetting says that some are being
	// forgotten. awaited counts them from the first up to the last that is the end of a lease.
	finished   []commit.ID
	forgetting bool
	awaited    int
	// lockedTicks count the ticks for which transactions have held keys; asking are those that
	// are being asked about.
	lockedTicks map[commit.ID]int
	querying    map[commit.ID]struct{}
}

// finishLane is what one participant has still to finish, in the order of the commits.
type finishLane struct {
	list []commit.Finish
	// running says that a goroutine sees to them.
	running bool
}

func newResolver(d *Data) *resolver { return &resolver{d: d} }

// began starts a term with the transactions that are committed.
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
		t.lockedTicks[id] = inDoubtTicks // they have held keys since an earlier term
	}
	r.startLocked()
}

// ended ends the term.
func (r *resolver) ended() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endedLocked()
}

// endedLocked is ended. r.mu must be held.
func (r *resolver) endedLocked() {
	if r.term != nil {
		r.term.cancel()
		r.term = nil
	}
}

// close stops the resolver.
func (r *resolver) close() {
	r.mu.Lock()
	r.closed = true
	r.endedLocked()
	r.mu.Unlock()
	r.wg.Wait()
}

// decided takes over transactions that have just been committed.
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

// addLocked takes over a transaction, unless it is there. r.mu must be held.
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

// tick starts what is to be done. The leader calls it.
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

// hurry forgets finished transactions without waiting for the next tick.
func (r *resolver) hurry() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t := r.term; t != nil {
		t.awaited = len(t.finished)
		r.forgetLocked()
	}
}

// startLocked starts the lanes that have something to do. r.mu must be held.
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

// finish has a participant finish what is in its lane, until there is nothing or the term
// ends.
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

// next returns the first of a lane, which stay there until they are finished. Where there are
// none the lane is at rest.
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

// finished takes the first n of a lane out of it, and forgets those that are in no other.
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

// forgetsNow reports whether what all have finished can't wait for the next tick: it is much, or has the end of
// a lease, for which grants and renewals wait.
func (t *resolverTerm) forgetsNow() bool { return t.awaited > 0 || len(t.finished) >= maxFinishes }

// forgetLocked removes the records of transactions that all have finished. A command for each would cost as much as
// what it is for: so ticks call it, and others only if forgetsNow. r.mu must be held.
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

// checkInDoubtLocked counts how long transactions have held keys, and asks about those that have for
// long. r.mu must be held.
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

// queryPrimary asks a transaction's home what became of it, and lets its keys go if it is aborted. If it
// is committed the home sees to the rest.
func (r *resolver) queryPrimary(t *resolverTerm, id commit.ID, primary uint64) {
	out, err := (*r.d.others.Load()).Settled(t.ctx, primary, id)
	if err != nil || out.Rev != 0 || primary == r.d.replica.ShardID() {
		return
	}
	if _, err := r.d.Abort(t.ctx, id); err != nil && t.ctx.Err() == nil {
		r.d.log.Warn("cannot release the key locks of an aborted transaction; retrying", slog.Any("error", err))
	}
}
