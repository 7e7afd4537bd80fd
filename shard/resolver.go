package shard

import (
	"context"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/shard/commit"
)

const (
	// maxFinishes and maxFinishOps bound the transactions and operations of one Finish. One transaction always fits.
	maxFinishes  = 256
	maxFinishOps = 4096
	// maxFinishBytes bounds the encoded operations of one Finish, far below raft.MaxPayload. One transaction always fits.
	maxFinishBytes = 4 << 20
	// finishRetryPause is the delay before a failed Finish is retried. It does not grow, because reads and writes wait for
	// the key locks that Finish releases.
	finishRetryPause = 20 * time.Millisecond
	// inDoubtTicks is how long a transaction stays prepared before each query to its primary shard.
	inDoubtTicks = 3
)

// resolver completes cross-shard transactions while this node leads the shard. On a primary shard, it sends Finish to
// the other participants of committed transactions, and then deletes their records. On a participant, it asks the
// primary about transactions that stay prepared too long. Every step is idempotent, so a new leader resumes from the
// replicated state.
type resolver struct {
	leaderTask[resolverTerm]
}

// resolverTerm is the resolver's state for one leadership term.
type resolverTerm struct {
	ctx context.Context //nolint:containedctx // lasts as long as the term
	// finishes sends each committed transaction to its other participants.
	finishes *outbox[commit.ID, commit.Finish]
	// lockedTicks counts each prepared transaction's ticks since its Prepare or the last query to its primary. querying
	// has the transactions with a query in flight.
	lockedTicks map[commit.ID]int
	querying    map[commit.ID]struct{}
}

func newResolver(d *Data) *resolver { return &resolver{leaderTask: newLeaderTask[resolverTerm](d)} }

func (r *resolver) newTerm(ctx context.Context) *resolverTerm {
	finishes := newOutbox(ctx, r.d, r.life, outboxConfig[commit.ID, commit.Finish]{
		recordOf: func(f commit.Finish) commit.ID { return f.ID },
		batchLen: finishBatchLen,
		send: func(ctx context.Context, shardID uint64, list []commit.Finish) error {
			return (*r.d.others.Load()).Finish(ctx, shardID, list)
		},
		retry: timing.Backoff{First: finishRetryPause, Max: finishRetryPause},
		warn: func(shardID uint64, err error) {
			r.d.log.Warn("cannot finish committed transactions; retrying", slog.Uint64("at", shardID), slog.Any("error", err))
		},
		forget: func(ids []commit.ID) raft.Proposal {
			return raft.Proposal{Kind: raft.Kind(kindForgetCommitted), Payload: commit.AppendIDs(nil, ids...)}
		},
		maxForget: maxFinishes,
		// A command for each record would cost as much as its commit, so most deletions wait for a tick. But a transaction
		// that ends a lease blocks grants and renewals of that lease ID.
		blocksCallers: func(id commit.ID) bool {
			c, _ := r.d.transactions.Committed(id)
			return c.Ended != lease.Ref{}
		},
	})
	return &resolverTerm{ctx: ctx, finishes: finishes, lockedTicks: make(map[commit.ID]int), querying: make(map[commit.ID]struct{})}
}

// finishBatchLen returns how many of the first transactions fit into one Finish.
func finishBatchLen(queued []commit.Finish) int {
	ops, bytes := 0, 0
	for n, f := range queued {
		ops, bytes = ops+f.Ops.Len(), bytes+len(f.Ops)
		if n == maxFinishes || n > 0 && (ops > maxFinishOps || bytes > maxFinishBytes) {
			return n
		}
	}
	return len(queued)
}

// began starts a leadership term, and queues the transactions that are already committed.
func (r *resolver) began() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.beginLocked(r.newTerm) {
		return
	}
	for id, c := range r.d.transactions.AllCommitted() {
		r.addLocked(id, c)
	}
	for id := range r.d.transactions.AllHeld() {
		r.term.lockedTicks[id] = inDoubtTicks // prepared in an earlier term, so query at the first tick
	}
	r.term.finishes.start()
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
	r.term.finishes.start()
}

// addLocked queues a committed transaction for its participants, unless it is queued. r.mu must be held.
func (r *resolver) addLocked(id commit.ID, c commit.Committed) {
	messages := make([]addressed[commit.Finish], len(c.Shares))
	for i, share := range c.Shares {
		messages[i] = addressed[commit.Finish]{share.ShardID, commit.Finish{ID: id, Rev: c.Rev, Ops: share.Ops}}
	}
	r.term.finishes.add(id, messages)
}

// tick starts or retries pending work on each of the leader's ticks.
func (r *resolver) tick() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.term == nil {
		return
	}
	r.term.finishes.tick()
	r.checkInDoubtLocked()
}

// hurry deletes the records of finished transactions without waiting for the next tick, because they block a Freeze.
func (r *resolver) hurry() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.term != nil {
		r.term.finishes.hurry()
	}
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
		t.lockedTicks[id]++
		if t.lockedTicks[id] < inDoubtTicks {
			continue
		}
		if _, asked := t.querying[id]; asked {
			continue
		}
		t.lockedTicks[id] = 0
		t.querying[id] = struct{}{}
		r.life.Go(func(context.Context) {
			r.queryPrimary(t, id, h.Primary)
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(t.querying, id)
		})
	}
}

// queryPrimary asks a transaction's primary shard for the outcome, and releases the local key locks after an abort.
// After a commit, the primary sends Finish itself.
func (r *resolver) queryPrimary(t *resolverTerm, id commit.ID, primary uint64) {
	out, err := (*r.d.others.Load()).ResolveTransaction(t.ctx, primary, id)
	if err != nil || out.Rev != 0 || primary == r.d.replica.ShardID() {
		return
	}
	if _, err := r.d.Abort(t.ctx, id); err != nil && t.ctx.Err() == nil {
		r.d.log.Warn("cannot release the key locks of an aborted transaction; retrying", slog.Any("error", err))
	}
}
