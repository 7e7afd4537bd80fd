package shard

import (
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/commit"
)

// prepareQueue is the Prepares that a leader has been given and that have neither applied nor failed. Of those for
// the same keys one at a time is proposed, and of those that wait the oldest is
// next: else young ones that come from near would always be there before an old one that comes
// from far, as nobody has a place behind what a transaction holds.
type prepareQueue struct {
	mu sync.Mutex
	// spans has those that are in it, by what they may write and what they read, and n is how many they are.
	// Protected by mu, with proposed of all.
	spans *keys.Index[queuedSpan]
	n     int
}

// queuedPrepare is one Prepare.
type queuedPrepare struct {
	prepare *commit.Prepare
	entries []*keys.Entry[queuedSpan]
	// proposed is set when it is on its way to the log.
	proposed bool
}

// queuedSpan says what a Prepare is for in the line.
type queuedSpan struct {
	*queuedPrepare
	writes bool
}

func newPrepareQueue() *prepareQueue { return &prepareQueue{spans: keys.NewIndex[queuedSpan]()} }

// add lets a Prepare in. It must leave.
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

// remove lets a Prepare out, and reports whether others are in the line, who may be next now.
func (q *prepareQueue) remove(w *queuedPrepare) (others bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range w.entries {
		q.spans.Remove(e)
	}
	q.n--
	return q.n > 0
}

// tryPropose reports whether a Prepare is to be proposed now, and marks it so: nothing else in the line is that
// it would have to wait for, and free holds. What has left the line since is seen by free.
func (q *prepareQueue) tryPropose(w *queuedPrepare, free func() bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	w.proposed = !q.conflictsLocked(w, func(o *queuedPrepare) bool { return o.proposed || o.older(w) }) && free()
	return w.proposed
}

// behindOlder reports whether a Prepare waits for an older one.
func (q *prepareQueue) behindOlder(w *queuedPrepare) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.conflictsLocked(w, func(o *queuedPrepare) bool { return o.older(w) })
}

// conflictsLocked reports whether which is true of another Prepare that can't hold what it is for while w does. l.mu
// must be held.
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
