package main

import (
	"log/slog"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/latchkey-db/latchkey/internal/node"
)

const (
	// room is by how many bytes the heap may grow between two collections.
	room = 64 << 20
	// Percents of the live heap by which it may grow: the least, Go's default, and the most.
	leastPercent   = 10
	defaultPercent = 100
	mostPercent    = 400
)

// paceHeap sets how often the memory of the process is collected: each collection sets when
// the next one is due. It is called once in a process.
//
// Go collects when the heap has doubled since the last collection. A node has little that
// lives, and makes garbage with each call, so that under load it would collect many times
// a second, and spend more time on that than on its log. So a small heap may grow by
// room, whatever lives in it, and only a large one has to double. A collection costs little
// for memory without pointers, such as leases, so a heap that is mostly of that kind grows less.
//
// ceiling is that of [headroom].
func paceHeap(ceiling uint64) { newPacer(ceiling).follow() }

// cycle is garbage from the start, so that the next collection finds it. It is larger than
// what the runtime packs together with others.
type cycle [32]byte

// pacer applies the policy to the runtime.
type pacer struct {
	read       func() heapReading
	setPercent func(int) int
	// release collects, and returns the free memory to the operating system.
	release func()

	// mu protects the remaining fields.
	mu       sync.Mutex
	headroom headroom
	// percent is the one last set. Setting it stops the world.
	percent int
	// reviewing is set while a timer for review runs.
	reviewing bool
}

func newPacer(ceiling uint64) *pacer {
	return &pacer{read: readHeap, setPercent: debug.SetGCPercent, release: debug.FreeOSMemory, headroom: headroom{ceiling: ceiling}}
}

// follow calls afterCollection now and after each collection.
func (p *pacer) follow() {
	p.afterCollection()
	runtime.AddCleanup(new(cycle), (*pacer).follow, p)
}

func (p *pacer) afterCollection() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.headroom.afterCollection(p.read())
	p.applyLocked()
}

// review runs on a timer, because an idle process collects only every two minutes.
func (p *pacer) review() {
	p.mu.Lock()
	withdrawn := p.headroom.review(p.read())
	p.reviewing = false
	p.applyLocked()
	p.mu.Unlock()
	if withdrawn {
		p.release()
	}
}

func (p *pacer) applyLocked() {
	if next := p.headroom.percent(); next != p.percent {
		p.percent = next
		p.setPercent(next)
	}
	if p.headroom.granted && !p.reviewing {
		p.reviewing = true
		time.AfterFunc(reviewInterval, p.review)
	}
}

func readHeap() heapReading {
	s := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/heap:bytes"},
		{Name: "/gc/scan/stack:bytes"},
		{Name: "/gc/scan/globals:bytes"},
		{Name: "/gc/heap/allocs:bytes"},
	}
	metrics.Read(s)
	return heapReading{
		at: time.Now(), live: s[0].Value.Uint64(), scanned: s[1].Value.Uint64(), roots: s[2].Value.Uint64() + s[3].Value.Uint64(),
		allocated: s[4].Value.Uint64(), goroutines: uint64(runtime.NumGoroutine()),
	}
}

// percent returns by how much a heap may grow of which so many bytes live, in hundredths
// of them. Steps keep it from changing each time.
func percent(live, scanned uint64) int {
	const step = 25
	p := mostPercent
	if live > 0 {
		p = int(min(mostPercent, max(room*100/live, min(defaultPercent, 2*scanned*100/live))))
	}
	p -= p % step
	if live > room {
		// The part with pointers gets the same allowance as a small heap.
		const fineStep = 5
		p = min(max(p, step), int(mostPercent*scanned/live)/fineStep*fineStep)
	}
	return max(p, leastPercent)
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
// serving. GOGC takes precedence. memory, unless 0, replaces the container's limit.
func manageHeap(memory int64, log *slog.Logger) (started func()) {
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
		paceHeap(headroomCeiling(node.MemoryLimit(), debug.SetMemoryLimit(-1)))
	}
}
