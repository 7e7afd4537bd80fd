package lock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// queueID identifies a queue.
type queueID struct {
	prefix string
	// allKeys selects etcd's view, in which every key under the prefix is queued. The lock API counts only
	// entries (queue.IsEntry).
	allKeys bool
}

// tracker follows the keys of one queue on this node, for its waiters and queries. It starts with
// the first of them. It ends with the last, or after idleTime if the queue is long.
type tracker struct {
	queueID

	s *Service
	// stop ends it. The service's mu is held.
	stop context.CancelFunc
	// users counts the waiters and queries, waiting the waiters, and named the waiters with a client ID. seen says that
	// there were such waiters at the last deadlock search. The service's mu protects them.
	users, waiting, named int
	seen                  bool
	// idle ends a tracker without users, which counts for idleBytes meanwhile. The service's mu protects both.
	idle      *time.Timer
	idleBytes int64
	// long is set if the prefix had more than shortQueue keys at the last count. bytes estimates the queue's memory.
	long  atomic.Bool
	bytes atomic.Int64
	// restoring is set while the queue is to be read again for kvs.
	restoring atomic.Bool
	// wake has room for one signal that there is a new barrier, or that positions are due.
	wake chan struct{}
	// reading and renewing each admit one query that bypasses the tracker.
	reading, renewing chan struct{}
	// checked is the last hold key that checkHead has examined. Only run uses it.
	checked string

	mu sync.Mutex
	// waiters are by key. Two calls with the same lease wait for the same key. mu protects waiters and the fields below.
	waiters map[string][]*waiter
	// positions counts the waiters that want position reports.
	positions int
	// No positions are reported before quietUntil. postponed is set if a report is due then.
	quietUntil time.Time
	postponed  bool
	// queue is this node's copy of the queue at revision rev. It is nil until the queue has been read.
	queue *queue.Queue
	rev   int64
	// kvs are the entries at rev. It is nil if allKeys is set or there is no room. index is nil until a query needs it.
	kvs   map[string]*mvccpb.KeyValue
	index *index
	// memory covers kvs and index, for the client of payer.
	memory reservation
	payer  context.Context //nolint:containedctx // only names a client
	// current is the barrier that the tracker works towards, and next the one that queries join.
	current, next *barrier
	// err is why the tracker has ended.
	err error
}

// waiter is a call that waits for its turn.
type waiter struct {
	key     string
	created int64
	// client is the waiter's client ID, and attempt identifies the call. Both are empty for a waiter that is exempt from
	// deadlock detection.
	client, attempt string
	// ownKey, unless it is empty, ends the wait with errOwnEntry if that key is ahead.
	ownKey string
	// tr follows the queue, from join on.
	tr *tracker
	// access is set by subscribe. Only the waiting call uses it.
	access *keyspace.AccessCheck
	// alone says that the waiter's turn comes only when no entry is ahead of it, whatever the entries' modes.
	alone bool
	// moved, unless it is nil, buffers the waiter's latest position.
	moved chan Position
	// soon, unless it is nil, buffers one signal, which is sent once when only one entry is ahead of the waiter.
	soon   chan struct{}
	warned bool
	// turn buffers the waiter's only notification.
	turn     chan turn
	notified bool
}

// Position is the number of entries that were ahead of an entry at a revision.
type Position struct {
	Before   int
	Revision int64
}

// move sends the waiter its position, replacing one that it has not received yet. The tracker's mu must be held.
func (w *waiter) move(p Position) {
	select {
	case <-w.moved:
	default:
	}
	w.moved <- p
}

// turn is the outcome of a wait: the revision at which the waiter's turn came, or the error that ended the wait.
type turn struct {
	rev int64
	err error
}

// notify ends a waiter's wait. Only the first call has an effect. The tracker's mu must be held.
func (w *waiter) notify(t turn) {
	if !w.notified {
		w.notified = true
		w.turn <- t
	}
}

func (tr *tracker) signal() {
	select {
	case tr.wake <- struct{}{}:
	default:
	}
}

func (tr *tracker) add(w *waiter) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.waiters[w.key] = append(tr.waiters[w.key], w)
	if w.moved != nil {
		tr.positions++
	}
	if tr.err != nil {
		w.notify(turn{err: tr.err})
	} else if tr.queue != nil {
		tr.checkWaiter(w)
		tr.warn()
		tr.position()
	}
}

func (tr *tracker) remove(w *waiter) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if w.moved != nil {
		tr.positions--
	}
	rest := slices.DeleteFunc(tr.waiters[w.key], func(o *waiter) bool { return o == w })
	tr.waiters[w.key] = rest
	if len(rest) == 0 {
		delete(tr.waiters, w.key)
	}
}

// checkWaiter notifies a waiter if its entry holds the lock, is gone, or follows its client's own entry. mu must be held.
func (tr *tracker) checkWaiter(w *waiter) {
	e := tr.queue.Get(w.key)
	switch {
	case e != nil && e.Created == w.created:
		if e == tr.queue.First() || e.Holds && !w.alone {
			w.notify(turn{rev: tr.rev})
		} else if own := tr.queue.Get(w.ownKey); own != nil && own.Created < e.Created {
			w.notify(turn{err: errOwnEntry})
		}
	case e != nil && e.Created > w.created, e == nil && w.created <= tr.rev:
		w.notify(turn{err: ErrLost})
	default: // its key is still to come
	}
}

// run follows the queue until ctx ends or tracking fails. It then fails all waiters with the cause.
func (tr *tracker) run(ctx context.Context) {
	err := tr.track(ctx)
	if cause := context.Cause(ctx); cause != nil { // before drop, which cancels ctx
		err = cause
	}
	tr.s.mu.Lock()
	tr.s.drop(tr)
	tr.s.mu.Unlock()
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.err = err
	tr.memory.release()
	for _, ws := range tr.waiters {
		for _, w := range ws {
			w.notify(turn{err: err})
		}
	}
}

// errReadAgain says that a compaction has overtaken the tracker's watch, or that a query needs the entries.
var errReadAgain = errors.New("the queue must be read again")

// refusedPause is the pause after a budget has refused the read of a queue.
const refusedPause = time.Second

// only is the ID of the single watcher in a group.
const only = 1

func (tr *tracker) track(ctx context.Context) error {
	w := tr.s.store.NewWatchGroup()
	defer w.Close()
	for {
		err := tr.trackFrom(ctx, w)
		if tr.outlasts(err) && timing.Sleep(ctx, refusedPause) {
			continue
		}
		// A read that timed out, as during a slow reshard, must not cost the waiters their positions.
		if !errors.Is(err, errReadAgain) && (!errors.Is(err, raft.ErrTimeout) || ctx.Err() != nil) {
			return err
		}
	}
}

// trackFrom reads the queue as it is and follows it from there.
func (tr *tracker) trackFrom(ctx context.Context, w router.Watchers) error {
	end := keys.PrefixEnd([]byte(tr.prefix))
	// Add the watcher before reading the queue, so that every change that the read misses arrives as an event.
	from := w.Add(only, mvcc.WatchOptions{Key: []byte(tr.prefix), End: end})
	defer w.Remove(only)
	filter := router.Queue
	if tr.allKeys {
		filter = router.AllKeys
	}
	resp, err := tr.s.store.Read(ctx, router.Query{Filter: filter, Consistency: router.Peek, MinRevision: from, Range: &pb.RangeRequest{
		Key: []byte(tr.prefix), RangeEnd: end, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND,
		KeysOnly: tr.allKeys,
	}})
	if err != nil {
		return err
	}
	if !tr.allKeys {
		resp.Kvs = entries(tr.prefix, resp.Kvs)
	}
	tr.load(resp)
	return tr.follow(ctx, w)
}

// follow applies the watcher's events until ctx ends or the queue must be read again.
func (tr *tracker) follow(ctx context.Context, w router.Watchers) error {
	for ctx.Err() == nil {
		b, ok, err := w.Poll()
		switch {
		case err != nil:
			return err
		case ok && b.CompactRev != 0, tr.restoring.Load():
			return errReadAgain
		case ok:
			tr.apply(b.Events)
		}
		tr.passBarriers(w)
		if ok {
			continue
		}
		tr.checkHead(ctx)
		select {
		case <-w.Ready():
		case <-tr.wake:
			tr.reportPostponed()
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// load replaces the queue with the result of a read.
func (tr *tracker) load(resp *pb.RangeResponse) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.queue, tr.rev = queue.New(resp.Kvs), resp.Header.Revision
	tr.queue.Advance(func(*queue.Key) {})
	tr.index = nil
	if !tr.allKeys {
		tr.kvs = make(map[string]*mvccpb.KeyValue)
	}
	var size int64
	for _, kv := range resp.Kvs {
		size += trackedBytes(kv)
		if !tr.allKeys {
			tr.kvs[string(kv.Key)] = kv
		}
	}
	tr.bytes.Store(size)
	tr.restoring.Store(false)
	tr.fitEntries()
	tr.long.Store(resp.Count > shortQueue)
	for _, ws := range tr.waiters {
		for _, w := range ws {
			tr.checkWaiter(w)
		}
	}
	tr.warn()
	tr.position()
}

// apply applies events in revision order, and notifies the waiters whose turn has come or whose entry is gone.
func (tr *tracker) apply(events []*mvccpb.Event) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, ev := range events {
		if ev.Kv.ModRevision <= tr.rev {
			continue // the read of the queue included this event
		}
		if !tr.allKeys {
			ev = asEntryEvent(tr.prefix, ev)
		}
		tr.record(ev)
		if ev.Type == mvccpb.Event_DELETE {
			tr.queue.Delete(string(ev.Kv.Key), ev.Kv.ModRevision)
		} else {
			tr.queue.Put(ev.Kv)
		}
	}
	tr.fitEntries()
	if len(events) > 0 {
		tr.rev = max(tr.rev, events[len(events)-1].Kv.ModRevision)
	}
	for _, ev := range events {
		tr.checkWaiters(string(ev.Kv.Key))
	}
	tr.queue.Advance(func(e *queue.Key) { tr.checkWaiters(e.Name) })
	if first := tr.queue.First(); first != nil {
		tr.checkWaiters(first.Name)
	}
	tr.warn()
	tr.position()
}

// warn signals the second entry's waiters, once, that only one entry is ahead of them. mu must be held.
func (tr *tracker) warn() {
	first := tr.queue.First()
	if first == nil || first.Next() == nil {
		return
	}
	second := first.Next()
	for _, w := range tr.waiters[second.Name] {
		if w.soon != nil && w.created == second.Created && !w.warned {
			w.warned = true
			w.soon <- struct{}{}
		}
	}
}

// A report of positions walks the queue. If that has more than promptPositions entries, the next report
// waits for positionPause per entry, so the cost per second does not depend on the queue's length.
const (
	promptPositions = 128
	positionPause   = 100 * time.Microsecond
)

// reportPostponed reports the positions if a postponed report is due.
func (tr *tracker) reportPostponed() {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.postponed {
		tr.position()
	}
}

// position reports their positions to the waiters that want them. mu must be held.
func (tr *tracker) position() {
	if tr.positions == 0 {
		tr.postponed = false
		return
	}
	if wait := time.Until(tr.quietUntil); wait > 0 {
		if !tr.postponed {
			tr.postponed = true
			time.AfterFunc(wait, tr.signal)
		}
		return
	}
	tr.postponed = false
	before := 0
	for e := tr.queue.First(); e != nil; e = e.Next() {
		for _, w := range tr.waiters[e.Name] {
			if w.moved != nil && w.created == e.Created && !w.notified {
				w.move(Position{before, tr.rev})
			}
		}
		if !e.Auxiliary {
			before++
		}
	}
	if before > promptPositions {
		tr.quietUntil = time.Now().Add(time.Duration(before) * positionPause)
	}
}

// checkWaiters calls checkWaiter for the waiters of a key. mu must be held.
func (tr *tracker) checkWaiters(key string) {
	for _, w := range tr.waiters[key] {
		tr.checkWaiter(w)
	}
}
