package main

import (
	"math"
	"runtime"
	"runtime/metrics"
	"testing"
	"testing/synctest"
	"time"
)

func TestHeadroomCeiling(t *testing.T) {
	for memory, want := range map[int64]uint64{0: 0, 1 << 30: 0, 2 << 30: 256 << 20, 64 << 30: maxHeadroom} {
		if got := headroomCeiling(memory, math.MaxInt64); got != want {
			t.Errorf("headroomCeiling(%d) = %d, want %d", memory, got, want)
		}
	}
	if headroomCeiling(64<<30, 32<<30) != 0 {
		t.Error("a memory limit does not turn headroom off")
	}
}

func TestHeadroomIsGranted(t *testing.T) {
	for name, c := range map[string]struct {
		ceiling, live, scanned, allocated, goroutines uint64 // sizes in MiB
		after                                         time.Duration
		want                                          int
	}{
		"many connections":  {384, 64, 32, 64, 4000, frequent, 400},
		"near the ceiling":  {384, 120, 60, 120, 4000, frequent, 206},
		"large heap":        {384, 1000, 500, 1000, 4000, frequent, 100},
		"little memory":     {0, 64, 32, 64, 4000, frequent, 100},
		"idle connections":  {384, 64, 32, 64, 4000, time.Minute, 100},
		"forced collection": {384, 64, 32, 1, 4000, time.Millisecond, 100},
		"loading leases":    {384, 128, 4, 64, 700, time.Second, 10},
	} {
		h := headroom{ceiling: c.ceiling << 20}
		r := heapReading{at: time.Unix(0, 0), live: c.live << 20, scanned: c.scanned << 20, roots: 8 << 20, goroutines: c.goroutines}
		h.afterCollection(r)
		r.at, r.allocated = r.at.Add(c.after), c.allocated<<20
		if h.afterCollection(r); h.percent() != c.want {
			t.Errorf("%s: the percent is %d, want %d", name, h.percent(), c.want)
		}
	}
}

func TestHeadroomEnds(t *testing.T) {
	for name, c := range map[string]struct {
		live, perSecond, goroutines uint64 // sizes in MiB
		percent, releases           int
	}{
		"the load falls slightly": {64, 2, 1500, 400, 0},
		"the load ends":           {64, 1, 4000, 100, 1},
		"the clients leave":       {8, 50, 100, 400, 1},
		"the heap outgrows it":    {300, 0, 4000, 100, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, releases, reads := heapReading{live: 64 << 20, goroutines: 4000}, 0, 0
			p := &pacer{headroom: headroom{ceiling: maxHeadroom}, setPercent: func(int) int { return 0 }, release: func() { releases++ }}
			p.read = func() heapReading { reads++; r.at, r.scanned = time.Now(), r.live; return r }
			load := func(live, perSecond, goroutines uint64) {
				for range 60 {
					p.mu.Lock()
					r.live, r.goroutines, r.allocated = live<<20, goroutines, r.allocated+perSecond<<20
					p.mu.Unlock()
					p.afterCollection()
					time.Sleep(time.Second)
					synctest.Wait()
				}
			}
			if load(64, 64, 4000); p.percent != mostPercent || releases > 0 {
				t.Fatalf("%s: percent %d and %d releases under load", name, p.percent, releases)
			}
			if load(c.live, c.perSecond, c.goroutines); p.percent != c.percent || releases != c.releases {
				t.Errorf("%s: percent %d and %d releases, want %d and %d", name, p.percent, releases, c.percent, c.releases)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			before := reads
			if time.Sleep(time.Hour); reads != before {
				t.Errorf("%s: an idle node still has a timer", name)
			}
		})
	}
}

func runtimeMetric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// It changes the collector of the whole process, so it is not parallel.
func TestHeadroomInTheRuntime(t *testing.T) {
	const ceiling = 256 << 20
	for range manyGoroutines {
		go func() { <-t.Context().Done() }()
	}
	pointers := make([]*byte, room/8)
	allocate := func(bytes int) {
		for range bytes >> 20 {
			pointers[0] = &make([]byte, 1<<20)[0]
		}
	}
	retained := func() uint64 {
		return runtimeMetric("/memory/classes/heap/objects:bytes") + runtimeMetric("/memory/classes/heap/free:bytes")
	}
	synctest.Test(t, func(t *testing.T) {
		p := newPacer(ceiling)
		defer p.setPercent(p.setPercent(defaultPercent))
		for range 2 {
			allocate(room)
			runtime.GC()
			p.afterCollection()
		}
		if goal := runtimeMetric("/gc/heap/goal:bytes"); goal > ceiling || goal < ceiling*9/10 {
			t.Fatalf("the heap's goal is %d MiB", goal>>20)
		}
		cycles := runtimeMetric("/gc/cycles/total:gc-cycles")
		if allocate(room * 3 / 2); runtimeMetric("/gc/cycles/total:gc-cycles") != cycles {
			t.Error("the runtime collected within the headroom")
		}
		time.Sleep(2 * reviewInterval)
		synctest.Wait()
		if bytes, percent := retained(), runtimeMetric("/gc/gogc:percent"); bytes > 2*room || percent != defaultPercent {
			t.Errorf("after the load, the heap has %d MiB and the percent is %d", bytes>>20, percent)
		}
	})
	runtime.KeepAlive(pointers)
}

func TestEndedLoadEarnsNoHeadroom(t *testing.T) {
	r := heapReading{at: time.Now(), live: room, scanned: room, goroutines: manyGoroutines}
	h := headroom{ceiling: maxHeadroom, granted: true, collected: r}
	r.allocated = 2 * room
	h.reviewed, r.at = r, r.at.Add(reviewInterval)
	withdrawn := h.review(r)
	if h.afterCollection(r); !withdrawn || h.granted {
		t.Errorf("withdrawn: %v; granted by the forced collection: %v", withdrawn, h.granted)
	}
}
