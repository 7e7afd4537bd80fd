package main

import (
	"math"
	"time"
)

const (
	// With headroom, the heap may reach 1/headroomShare of the memory, up to maxHeadroom. It needs minHeadroomMemory.
	headroomShare     = 8
	maxHeadroom       = 384 << 20
	minHeadroomMemory = 2 << 30
	// manyGoroutines corresponds to about 600 connections. Their stacks and buffers make each collection long enough to
	// delay requests. A bulk load over few connections also collects often, but would only grow with headroom.
	manyGoroutines = 2000
	// frequent is the longest time between two collections that earns headroom.
	frequent = 20 * time.Second
	// reviewInterval is the time between checks whether the load has ended.
	reviewInterval = 10 * time.Second
)

// headroomCeiling returns the heap size that headroom may reach with this much memory. It is 0 if the runtime has a memory limit.
func headroomCeiling(memory, limit int64) uint64 {
	if limit < math.MaxInt64 || memory < minHeadroomMemory {
		return 0
	}
	return uint64(min(memory/headroomShare, maxHeadroom))
}

// heapReading is the state of the runtime. Sizes are in bytes.
type heapReading struct {
	at time.Time
	// live is the heap that the last collection left, and roots the stacks and globals that it scanned.
	live, roots uint64
	// scanned is the part of the heap with pointers. It includes new garbage, so it is valid only just after a collection.
	scanned uint64
	// allocated is the total since the process started.
	allocated, goroutines uint64
}

func (r heapReading) usualPercent() int { return percent(r.live, r.scanned) }

// usualGrowth returns the allocations between two collections without headroom. Go applies the percent to the roots too.
func (r heapReading) usualGrowth() uint64 { return (r.live + r.roots) * uint64(r.usualPercent()) / 100 }

// percentUpTo returns the percent at which the heap grows to at most ceiling.
func (r heapReading) percentUpTo(ceiling uint64) int {
	if r.live >= ceiling {
		return 0
	}
	return int(min(mostPercent, (ceiling-r.live)*100/max(r.live+r.roots, 1)))
}

// headroom decides when a busy node with many connections trades memory for fewer collections.
type headroom struct {
	ceiling uint64
	granted bool
	// collected is the reading after the last collection, and reviewed that of the grant or the last review.
	collected, reviewed heapReading
}

func (h *headroom) percent() int {
	if h.granted {
		return h.collected.percentUpTo(h.ceiling)
	}
	return h.collected.usualPercent()
}

// afterCollection grants headroom, or withdraws it from a heap that has outgrown it.
func (h *headroom) afterCollection(r heapReading) {
	last := h.collected
	h.collected = r
	// A forced collection is no sign of load, so the allocations count too.
	busy := r.at.Sub(last.at) <= frequent && r.allocated-last.allocated >= last.usualGrowth()/2
	if gain := r.percentUpTo(h.ceiling) - r.usualPercent(); gain < 0 {
		h.granted = false
	} else if gain > 0 && !h.granted && busy && r.goroutines >= manyGoroutines {
		h.granted, h.reviewed = true, r
	}
}

// review withdraws headroom at half the load that earns it, and reports whether it did.
func (h *headroom) review(r heapReading) (withdrawn bool) {
	if !h.granted {
		return false
	}
	needed := float64(h.collected.usualGrowth()) / 2 * r.at.Sub(h.reviewed.at).Seconds() / frequent.Seconds()
	h.granted = float64(r.allocated-h.reviewed.allocated) >= needed && r.goroutines >= manyGoroutines/2
	h.reviewed = r
	if !h.granted {
		h.collected.allocated = r.allocated // the garbage of the ended load must not earn headroom again
	}
	return !h.granted
}
