package shard

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// outboxConfig describes one kind of record, identified by an ID, and the messages M that other shards must apply for it.
type outboxConfig[ID comparable, M any] struct {
	// recordOf returns the record that a message belongs to.
	recordOf func(M) ID
	// batchLen returns how many of a lane's first messages fit into one call. That must be at least one.
	batchLen func(queued []M) int
	// send has a shard apply a batch. It must be idempotent, and is called only after Data.Connect.
	send func(ctx context.Context, shardID uint64, batch []M) error
	// retry paces the retries of a failed send, and warn logs the failure.
	retry timing.Backoff
	warn  func(shardID uint64, err error)
	// forget returns the command that deletes up to maxForget records.
	forget    func(ids []ID) raft.Proposal
	maxForget int
	// blocksCallers reports whether a caller may be waiting for the deletion of a record.
	blocksCallers func(ID) bool
}

// outbox delivers the messages of replicated records to other shards during one leadership term. It deletes ("forgets")
// a record after all its messages have been applied. Each shard has a FIFO queue (lane) and a worker of its own, so an
// unavailable shard delays no other. A new leader fills a new outbox from the remaining records.
type outbox[ID comparable, M any] struct {
	d    *Data
	cfg  outboxConfig[ID, M]
	life *lifetime.Lifetime
	ctx  context.Context //nolint:containedctx // lasts as long as the term

	// mu protects the fields below, and the lanes' contents.
	mu    sync.Mutex
	lanes map[uint64]*outboxLane[M]
	// remaining counts each record's undelivered messages.
	remaining map[ID]int
	// delivered lists the records whose messages have all been applied. Deleting delivered[:urgent] must not wait for a tick.
	delivered []ID
	urgent    int
	// forgetting is set while a command to delete records is in flight.
	forgetting bool
}

// outboxLane holds the messages that one shard has yet to apply.
type outboxLane[M any] struct {
	queued []M
	// running is set while a worker drains the lane.
	running bool
}

// addressed is a message with its destination.
type addressed[M any] struct {
	shardID uint64
	message M
}

// newOutbox returns an outbox whose workers run in life until ctx ends.
func newOutbox[ID comparable, M any](ctx context.Context, d *Data, life *lifetime.Lifetime, cfg outboxConfig[ID, M]) *outbox[ID, M] {
	return &outbox[ID, M]{d: d, cfg: cfg, life: life, ctx: ctx, lanes: make(map[uint64]*outboxLane[M]), remaining: make(map[ID]int)}
}

// add queues a record's messages, unless some are still queued. The next start or tick sends them.
func (o *outbox[ID, M]) add(id ID, messages []addressed[M]) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.remaining[id] > 0 {
		return
	}
	if len(messages) == 0 {
		o.delivered = append(o.delivered, id)
		return
	}
	o.remaining[id] = len(messages)
	for _, m := range messages {
		l := o.lanes[m.shardID]
		if l == nil {
			l = &outboxLane[M]{}
			o.lanes[m.shardID] = l
		}
		l.queued = append(l.queued, m.message)
	}
}

// start starts workers for the non-empty lanes, if the other shards are connected.
func (o *outbox[ID, M]) start() {
	if o.d.others.Load() == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for shardID, l := range o.lanes {
		if !l.running && len(l.queued) > 0 {
			l.running = true
			o.life.Go(func(context.Context) { o.drain(shardID, l) })
		}
	}
}

// tick starts pending deliveries, and starts or retries the deletion of delivered records.
func (o *outbox[ID, M]) tick() {
	o.start()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forgetLocked()
}

// hurry deletes the delivered records without waiting for the next tick.
func (o *outbox[ID, M]) hurry() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.urgent = len(o.delivered)
	o.forgetLocked()
}

// drain sends a lane's messages to its shard, until the lane is empty or the term ends.
func (o *outbox[ID, M]) drain(shardID uint64, l *outboxLane[M]) {
	retry := o.cfg.retry
	for o.ctx.Err() == nil {
		batch := o.next(l)
		if len(batch) == 0 {
			return
		}
		began := time.Now()
		// Add no timeout to the router's request timeout. A shorter one could fail every attempt on a high-latency link.
		err := o.cfg.send(o.ctx, shardID, batch)
		if err == nil {
			retry = o.cfg.retry
			o.sent(l, len(batch))
			continue
		}
		if deservesWarning(o.ctx, err) {
			o.cfg.warn(shardID, err)
		}
		pauseAfter(o.ctx, &retry, began)
	}
}

// pauseAfter waits after a failed attempt that started at began, or until ctx ends. The backoff sets the interval between the
// starts of two attempts, but the pause is at least b.First. An attempt that has timed out has used up its interval.
func pauseAfter(ctx context.Context, b *timing.Backoff, began time.Time) {
	timing.Sleep(ctx, max(b.First, b.Next()-time.Since(began)))
}

// deservesWarning reports whether a call to another shard failed for a reason other than a leader change or a shutdown.
func deservesWarning(term context.Context, err error) bool {
	return !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrStopped) && term.Err() == nil
}

// next returns a lane's next batch without removing it. If the lane is empty, it marks the worker as stopped.
func (o *outbox[ID, M]) next(l *outboxLane[M]) []M {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(l.queued) == 0 {
		l.running = false
		return nil
	}
	return l.queued[:o.cfg.batchLen(l.queued)]
}

// sent removes a lane's first n messages. Records without other undelivered messages are queued for deletion.
func (o *outbox[ID, M]) sent(l *outboxLane[M], n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range l.queued[:n] {
		id := o.cfg.recordOf(m)
		o.remaining[id]--
		if o.remaining[id] > 0 {
			continue
		}
		delete(o.remaining, id)
		o.delivered = append(o.delivered, id)
		if o.cfg.blocksCallers(id) {
			o.urgent = len(o.delivered)
		}
	}
	l.queued = withoutFirst(l.queued, n)
	if o.forgetsNowLocked() {
		o.forgetLocked()
	}
}

// forgetsNowLocked reports whether to delete the delivered records without waiting for the next tick. It is true if they
// fill a command or block a caller. o.mu must be held.
func (o *outbox[ID, M]) forgetsNowLocked() bool {
	return o.urgent > 0 || len(o.delivered) >= o.cfg.maxForget
}

// forgetLocked proposes to delete the delivered records. One command is in flight at a time, and records that are
// delivered meanwhile share the next. o.mu must be held.
func (o *outbox[ID, M]) forgetLocked() {
	if o.forgetting || len(o.delivered) == 0 || o.ctx.Err() != nil {
		return
	}
	n := min(len(o.delivered), o.cfg.maxForget)
	settled := func(_ any, err error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.forgetting = false
		if err != nil {
			return // the next tick tries again
		}
		o.delivered = withoutFirst(o.delivered, n)
		o.urgent = max(0, o.urgent-n)
		if o.forgetsNowLocked() {
			o.forgetLocked()
		}
	}
	p := o.cfg.forget(o.delivered[:n])
	if !o.forgetsNowLocked() {
		p.Patience = raft.Unawaited
	}
	err := o.d.replica.SubmitLater(p, nil, settled)
	o.forgetting = err == nil
}

// withoutFirst returns a queue without its first n elements. An emptied queue releases its array.
func withoutFirst[T any](queue []T, n int) []T {
	if n == len(queue) {
		return nil
	}
	return queue[n:]
}
