package shard

import (
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// prepareQueue holds a leader's Prepares that have neither applied nor failed. Conflicting Prepares are proposed one at
// a time, oldest transaction first. Key locks have no wait queue of their own, so young transactions from nearby nodes
// could otherwise starve an old one on a high-latency link.
type prepareQueue struct {
	mu sync.Mutex
	// spans indexes the Prepares by their read and write sets, and n counts them. mu protects both, and each Prepare's
	// proposed flag.
	spans *keys.Index[queuedSpan]
	n     int
}

// queuedPrepare is an entry of a prepareQueue.
type queuedPrepare struct {
	prepare *commit.Prepare
	entries []*keys.Entry[queuedSpan]
	// proposed is set once the Prepare is cleared to be proposed.
	proposed bool
}

// queuedSpan links an indexed span to the Prepare that reads or writes it.
type queuedSpan struct {
	*queuedPrepare
	writes bool
}

func newPrepareQueue() *prepareQueue { return &prepareQueue{spans: keys.NewIndex[queuedSpan]()} }

// add queues a Prepare. The caller must remove it later.
func (q *prepareQueue) add(p *commit.Prepare) *queuedPrepare {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := &queuedPrepare{prepare: p}
	for _, span := range p.Reads {
		w.entries = append(w.entries, q.spans.Add(span, queuedSpan{queuedPrepare: w}))
	}
	for _, span := range p.Writes {
		w.entries = append(w.entries, q.spans.Add(span, queuedSpan{queuedPrepare: w, writes: true}))
	}
	q.n++
	return w
}

// remove dequeues a Prepare, and reports whether others remain that the caller should wake.
func (q *prepareQueue) remove(w *queuedPrepare) (others bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range w.entries {
		q.spans.Remove(e)
	}
	q.n--
	return q.n > 0
}

// tryPropose reports whether w may be proposed now, and if so marks it as proposed. It may not if a conflicting Prepare is older or
// already proposed, or if free returns false. free is called last, to see the key locks of Prepares that have left the queue.
func (q *prepareQueue) tryPropose(w *queuedPrepare, free func() bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	w.proposed = !q.conflictsLocked(w, func(o *queuedPrepare) bool { return o.proposed || o.older(w) }) && free()
	return w.proposed
}

// behindOlder reports whether w conflicts with an older transaction's queued Prepare.
func (q *prepareQueue) behindOlder(w *queuedPrepare) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.conflictsLocked(w, func(o *queuedPrepare) bool { return o.older(w) })
}

// conflictsLocked reports whether w conflicts with another Prepare that satisfies which. q.mu must be held.
func (q *prepareQueue) conflictsLocked(w *queuedPrepare, which func(*queuedPrepare) bool) bool {
	return slices.ContainsFunc(w.prepare.Writes, func(span keys.Span) bool {
		return q.spans.Find(span, func(o queuedSpan) bool { return o.queuedPrepare != w && which(o.queuedPrepare) })
	}) || slices.ContainsFunc(w.prepare.Reads, func(span keys.Span) bool {
		return q.spans.Find(span, func(o queuedSpan) bool { return o.queuedPrepare != w && o.writes && which(o.queuedPrepare) })
	})
}

func (w *queuedPrepare) older(than *queuedPrepare) bool {
	return w.prepare.Age.Compare(than.prepare.Age) < 0
}
