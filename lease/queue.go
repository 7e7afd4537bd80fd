package lease

import (
	"slices"
	"time"
)

// queue orders timers by a time on the clock, earliest first, with ties broken by ID. A timer may
// be queued under an earlier time than its real one: a renewal moves only the timer's deadline, and
// the queue corrects the position when the timer reaches the front. So a renewal costs no heap
// operation.
//
// Timers are identified by their positions in the clock's map, so the queue has no pointers.
type queue struct {
	timers *idMap[timer]
	// heap is a binary min-heap. container/heap would allocate for each push and pop.
	heap []uint32
	kind int // slotEnd or slotCheckpoint
}

const (
	// absent is the index of a timer that is not in the queue.
	absent = -1
	// minHeap is the capacity up to which a heap is never shrunk.
	minHeap = 1024
)

// schedule queues a timer under the time at, unless it is queued under an earlier time.
func (q *queue) schedule(pos uint32, at time.Duration) {
	t := &q.timers.at(pos).value
	switch {
	case t.index[q.kind] == absent:
		t.index[q.kind] = int32(len(q.heap))
		q.heap = append(q.heap, pos)
		q.refile(t, at)
	case at < t.at[q.kind]:
		q.refile(t, at)
	}
}

// refile moves t, which is in the queue, to the time at.
func (q *queue) refile(t *timer, at time.Duration) {
	t.at[q.kind] = at
	q.fix(int(t.index[q.kind]))
}

// remove takes t out of the queue if it is there.
func (q *queue) remove(t *timer) {
	i, last := int(t.index[q.kind]), len(q.heap)-1
	if i == absent {
		return
	}
	q.swap(i, last)
	t.index[q.kind], q.heap = absent, q.heap[:last]
	if i < last {
		q.fix(i)
	}
	if cap(q.heap) > max(minHeap, 4*len(q.heap)) {
		q.heap = slices.Clone(q.heap)
	}
}

// moved records that the map has moved a timer to pos.
func (q *queue) moved(pos uint32) {
	if i := q.timers.at(pos).value.index[q.kind]; i != absent {
		q.heap[i] = pos
	}
}

// reached reports whether a timer is queued under now or earlier.
func (q *queue) reached(now time.Duration) bool {
	return len(q.heap) > 0 && q.item(0).value.at[q.kind] <= now
}

// front returns the first timer if it is queued under now or earlier, else nil.
func (q *queue) front(now time.Duration) (id int64, t *timer) {
	if !q.reached(now) {
		return 0, nil
	}
	return q.item(0).id, &q.item(0).value
}

// countUpTo counts the timers that are queued under now or earlier, up to limit. It visits about
// twice as many at most.
func (q *queue) countUpTo(now time.Duration, limit int) int {
	n := 0
	for next := []int{0}; len(next) > 0 && n < limit; {
		i := next[len(next)-1]
		next = next[:len(next)-1]
		if i < len(q.heap) && q.item(i).value.at[q.kind] <= now {
			n++
			next = append(next, 2*i+1, 2*i+2)
		}
	}
	return n
}

// item returns the timer at an index of the heap.
func (q *queue) item(i int) *item[timer] { return q.timers.at(q.heap[i]) }

// less orders by time, then ID.
func (q *queue) less(i, j int) bool {
	a, b := q.item(i), q.item(j)
	if x, y := a.value.at[q.kind], b.value.at[q.kind]; x != y {
		return x < y
	}
	return a.id < b.id
}

func (q *queue) swap(i, j int) {
	q.heap[i], q.heap[j] = q.heap[j], q.heap[i]
	q.item(i).value.index[q.kind] = int32(i)
	q.item(j).value.index[q.kind] = int32(j)
}

// fix restores the heap order after the timer at index i has changed.
func (q *queue) fix(i int) {
	for ; i > 0 && q.less(i, (i-1)/2); i = (i - 1) / 2 {
		q.swap(i, (i-1)/2)
	}
	for child := 2*i + 1; child < len(q.heap); i, child = child, 2*child+1 {
		if child+1 < len(q.heap) && q.less(child+1, child) {
			child++
		}
		if !q.less(child, i) {
			return
		}
		q.swap(i, child)
	}
}
