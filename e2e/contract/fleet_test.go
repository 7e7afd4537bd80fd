//go:build integration && clients

package contract

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

const (
	fleetSize   = 24
	fleetTTL    = 30 * time.Second
	cyclePeriod = 10 * time.Second
	fleetPause  = 3 * time.Second
	// drainLimit leaves room for the error in the measured load. A backlog usually drains in a third of it.
	drainLimit = 90 * time.Second
)

// fleetScenarios check that clients do not answer slowness with more work.
func fleetScenarios() []scenario {
	return append(amplificationScenarios(),
		scenario{"fleet_password", fleetWithPassword}, scenario{"fleet_queue", fleetDrains}, scenario{"burst", burstMakesProgress})
}

func amplificationScenarios(options ...string) []scenario {
	return []scenario{
		{"fleet_delay", func(e *env) {
			f := e.startFleet(options...)
			f.wantWork(1.5, 2, func() {
				for _, w := range f.meter.wires {
					w.delay.Store(int64(2 * time.Second))
				}
			})
		}},
		{"fleet_pause_all", func(e *env) {
			f := e.startFleet(options...)
			f.wantWork(2, 1, func() { pauseWires(fleetPause, f.meter.wires...) })
		}},
		{"fleet_pause_one", func(e *env) {
			f := e.startFleet(options...)
			f.wantWork(2, 1, func() { pauseWires(fleetPause, f.meter.typical()) })
		}},
	}
}

func fleetWithPassword(e *env) {
	e.cluster = startCluster(e.T, "--bcrypt-cost", "4") // logins are counted, not timed
	e.enableAuth("secret")
	file := filepath.Join(e.TempDir(), "credentials")
	check(e.T, os.WriteFile(file, []byte("root:secret"), 0o600))
	runScenarios(e.T, *e, amplificationScenarios("credentials="+file))
}

// fleetDrains stalls a server that the usual work keeps 60% busy.
func fleetDrains(e *env) {
	f := e.startFleet()
	f.meter.setCost(time.Duration(0.6 / f.usual * float64(time.Second)))
	began := time.Now()
	f.meter.stall(fleetPause)
	deadline := time.Now().Add(drainLimit)
	e.await("a backlog", patience, func() bool { return f.meter.backlog() > time.Second/2 })
	drained := f.meter.drains(deadline)
	f.amplification(began)
	if !drained {
		e.Fatalf("the backlog has grown to %v, and cannot drain within %v", f.meter.backlog(), drainLimit)
	}
	f.readEvents()
	f.wantCycles(1)
	if !f.meter.drains(time.Now().Add(cyclePeriod)) {
		e.Fatalf("the backlog has returned, and is %v", f.meter.backlog())
	}
}

// fleet is a worker in mode "fleet".
type fleet struct {
	*worker

	meter *meter
	// usual is the work per second without a fault.
	usual float64
	// holds are the tokens of the long holds.
	holds []int64
	// cycles counts each client's completed cycles.
	cycles [fleetSize]int
}

// startFleet returns after it has measured the usual work.
func (e *env) startFleet(options ...string) *fleet {
	f := &fleet{meter: e.connectMeter()}
	size := []string{fmt.Sprint("clients=", fleetSize), fmt.Sprint("period_ms=", cyclePeriod.Milliseconds())}
	f.worker = e.spawn("fleet", "fleet", fleetTTL, append(size, options...)...)
	f.send("start")
	f.wantCycles(2) // a pool of connections may still grow in the second
	// A stall of the machine moves cycles into or out of a period, so such a period is measured again.
	e.await("a period with one acquire per client", 2*patience, func() bool {
		f.meter.take()
		began := time.Now()
		time.Sleep(cyclePeriod)
		usual := f.meter.take()
		f.usual = float64(usual.total()) / time.Since(began).Seconds()
		e.Logf("usual work in %v: %v", cyclePeriod, usual)
		f.readEvents()
		return max(usual["acquire"]-fleetSize, fleetSize-usual["acquire"]) <= 2
	})
	return f
}

// wantWork bounds the ratio to the usual work, over some cycle periods from the start of a fault.
func (f *fleet) wantWork(limit float64, periods int, fault func()) {
	began := time.Now()
	fault()
	sleepUntil(f.e.Context(), began.Add(time.Duration(periods)*cyclePeriod))
	if ratio := f.amplification(began); ratio > limit {
		f.e.Errorf("the clients sent %.2f times their usual work, want at most %v", ratio, limit)
	}
	f.wantCycles(periods)
}

// amplification logs the work since the fault began, and returns its ratio to the usual work.
func (f *fleet) amplification(began time.Time) float64 {
	got, window := f.meter.take(), time.Since(began).Seconds()
	ratio := float64(got.total()) / window / f.usual
	f.e.Logf("%s: ratio %.2f in %.0f s: %v", f.e.name, ratio, window, got)
	return ratio
}

// wantCycles waits until each client has completed n cycles since the last readEvents, and checks the long holds.
func (f *fleet) wantCycles(n int) {
	before := f.cycles
	f.e.await(fmt.Sprint(n, " cycles of each client"), patience, func() bool {
		f.readEvents()
		for i, cycles := range f.cycles {
			if cycles < before[i]+n {
				return false
			}
		}
		return true
	})
	held := slices.DeleteFunc(f.e.queue(), func(token int64) bool { return !slices.Contains(f.holds, token) })
	if len(held) < fleetSize {
		f.e.Fatalf("%d of %d long holds are left", len(held), fleetSize)
	}
}

// readEvents records the pending events. It fails on a loss or an error.
func (f *fleet) readEvents() {
	for len(f.events) > 0 {
		ev := <-f.events
		switch n, _ := strconv.ParseInt(ev.text, 10, 64); ev.kind {
		case "acquired":
			f.holds = append(f.holds, n)
		case "cycled":
			f.cycles[n]++
		default:
			f.e.Fatalf("the fleet printed %q", ev.kind+" "+ev.text)
		}
	}
}

// burstMakesProgress starts more try-locks than the server can answer within the clients' timeout of 10 s.
func burstMakesProgress(e *env) {
	const (
		locks = 2000
		cost  = 8 * time.Millisecond
		// leastGrants fails a client that saves work by giving up. They take about a second of the capacity.
		leastGrants = 50
	)
	m := e.connectMeter()
	// With longTTL, no expiry hides a leak.
	w := e.spawn("burst", "burst", fleetTTL, fmt.Sprint("locks=", locks), fmt.Sprint("burst_ttl_ms=", longTTL.Milliseconds()))
	w.send("start")
	hold := w.token("acquired")
	m.setCost(cost)
	m.take()
	began := time.Now()
	w.send("burst")
	// A client may also work through the whole burst.
	e.await("the end of the burst", 4*locks*cost+patience, func() bool { return len(w.events) > 0 })
	grants, err := strconv.Atoi(w.expect("granted").text)
	check(e.T, err)

	settled := func() bool { return m.backlog() == 0 && len(e.queue()) <= 1 }
	for deadline := time.Now().Add(drainLimit); m.drains(deadline) && !settled() && time.Now().Before(deadline); {
		time.Sleep(time.Second / 2)
	}
	got := m.take()
	useful := float64(grants*e.lang.cycleCalls) / float64(got.total())
	e.Logf("%s: %d grants, %.0f%% useful work in %.0f s: %v", e.name, grants, 100*useful, time.Since(began).Seconds(), got)
	if grants < leastGrants || useful <= 0.5 {
		e.Errorf("%d grants account for %.0f%% of the work, want at least %d and more than half", grants, 100*useful, leastGrants)
	}
	w.quiet(time.Until(began.Add(fleetTTL + expiryLag)))
	if left := e.queue(); !slices.Equal(left, []int64{hold}) {
		e.Fatalf("%d locks are held, want only the long hold; the backlog is %v", len(left), m.backlog())
	}
}
