package main

import (
	"context"
	"log/slog"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

const (
	// room is by how many bytes the heap may grow between two collections.
	room = 64 << 20
	// Percents of the live heap by which it may grow: the least, that for a large store, Go's default, and the most.
	leastPercent   = 10
	halfPercent    = 50
	defaultPercent = 100
	mostPercent    = 400
)

// cycle is garbage from the start, so that the next collection finds it. It is larger than
// what the runtime packs together with others.
type cycle [32]byte

// pacer sets the heap's growth until the next collection, after each collection.
//
// By default, Go collects when the heap has doubled. A node has little live data and allocates for every
// call, so under load it would collect many times a second. So a small heap may grow by room, and only
// a large one has to double. Memory without pointers, such as leases, is cheap to collect, so a
// heap that is mostly of that kind grows less.
type pacer struct {
	// mu protects the remaining fields.
	mu         sync.Mutex
	setPercent func(int) int
	// percent is the one last set. Setting it stops the world.
	percent int
}

// follow calls afterCollection now and after each collection. A process calls it once.
func (p *pacer) follow() {
	p.afterCollection()
	runtime.AddCleanup(new(cycle), (*pacer).follow, p)
}

func (p *pacer) afterCollection() {
	p.mu.Lock()
	defer p.mu.Unlock()
	heap := readHeap()
	if next := percent(heap.live, heap.scanned); next != p.percent {
		p.percent = next
		p.setPercent(next)
	}
}

// heapReading is the state of the heap, in bytes.
type heapReading struct {
	// live is the heap that the last collection left.
	live uint64
	// scanned is the part of the heap with pointers. It includes new garbage, so it is valid only just after a collection.
	scanned uint64
	// allocated is the total since the process started.
	allocated uint64
}

func readHeap() heapReading {
	s := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(s)
	return heapReading{live: s[0].Value.Uint64(), scanned: s[1].Value.Uint64(), allocated: s[2].Value.Uint64()}
}

// percent returns by how much a heap may grow of which so many bytes live, in hundredths
// of them. Steps keep it from changing each time.
func percent(live, scanned uint64) int {
	const step, fineStep = 25, 5
	roomy := int(min(mostPercent, room*100/max(live, 1))) / step * step
	if live <= room {
		return roomy
	}
	// The part with pointers gets the same allowance as a small heap, because the collector also marks the objects that it
	// points to. Only a heap that consists largely of such parts needs more than halfPercent.
	most := max(roomy, halfPercent, int(min(defaultPercent, 2*scanned*100/live))/step*step)
	return max(min(most, int(mostPercent*scanned/live)/fineStep*fineStep), leastPercent)
}

// heapShare is the part of a container's memory that the Go runtime may use. The rest is for
// Pebble's cache and memtables, which are outside the Go heap, and for the kernel.
const heapShare = 0.8

// limitHeap makes the collector run more often instead of growing beyond the container's memory
// limit. GOMEMLIMIT takes precedence.
func limitHeap(container memlimit.Provider, log *slog.Logger) {
	limit, err := memlimit.Set(memlimit.WithProvider(container), memlimit.WithRatio(heapShare))
	if err != nil {
		log.Debug("cannot read the container's memory limit", slog.Any("error", err))
	} else if limit < math.MaxInt64 {
		log.Info("using a soft memory limit", slog.Int64("bytes", limit))
	}
}

// startupPercent is the heap growth between collections during startup. Loading the index and
// replaying the log create garbage quickly, and no request waits for the collector yet.
const startupPercent = 25

// manageHeap configures the collector for startup and returns the function that switches it to
// serving, until ctx ends. GOGC takes precedence. memory, unless 0, replaces the container's limit.
func manageHeap(ctx context.Context, memory int64, log *slog.Logger) (started func()) {
	limit := memlimit.Provider(memlimit.FromCgroup)
	if memory > 0 {
		limit = memlimit.Limit(uint64(memory))
	}
	limitHeap(limit, log)
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	debug.SetGCPercent(startupPercent)
	return func() {
		debug.FreeOSMemory() // an idle node would keep the garbage of startup for minutes
		p := &pacer{setPercent: debug.SetGCPercent}
		p.follow()
		go trimAfterLoads(ctx, readHeap, debug.FreeOSMemory)
	}
}

// postponeCollection doubles the heap at which Go first collects. Package initialization almost fills the default of 4 MiB,
// so a short command would collect just before its exit. GOGC takes precedence.
func postponeCollection() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(2 * defaultPercent)
	}
}
