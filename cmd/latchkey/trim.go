package main

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
)

const (
	// trimInterval is the time between two checks for the end of a load.
	trimInterval = 2 * time.Second
	// quietBytes is the most that an idle node allocates per interval.
	quietBytes = 2 << 20
	// minTrimBytes is the least garbage that is worth a collection.
	minTrimBytes = 8 << 20
)

// trimmer returns the garbage of an ended load to the operating system. The runtime would keep it for minutes, because
// an idle process collects only every two minutes and then releases memory slowly.
type trimmer struct {
	// checked and trimmed are heapReading.allocated at the last check and at the last trim.
	checked, trimmed uint64
}

// due reports whether to trim now. A collection's cost grows with the live heap, so a large heap needs more garbage.
func (t *trimmer) due(heap heapReading) bool {
	quiet := heap.allocated-t.checked < quietBytes
	t.checked = heap.allocated
	if !quiet || heap.allocated-t.trimmed <= max(minTrimBytes, heap.live/2) {
		return false
	}
	t.trimmed = heap.allocated
	return true
}

// trimAfterLoads calls release whenever a trim is due, until ctx ends.
func trimAfterLoads(ctx context.Context, read func() heapReading, release func()) {
	start := read().allocated
	t := trimmer{checked: start, trimmed: start}
	periodic.Run(ctx, trimInterval, func() {
		if t.due(read()) {
			release()
		}
	})
}
