//go:build integration && clients

package contract

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// The minimum is above the TTL, so that no lease of a killed host covers it.
const (
	jobPeriod, jobSkew   = 10 * time.Second, 3 * time.Second
	jobMinimum, jobDelay = 6 * time.Second, 3 * time.Second
	jobTTL               = 2 * time.Second
)

// jobHosts are three hosts that schedule one job. Each restart brings up the next language.
type jobHosts struct {
	*env

	workers [3]*worker
	starts  [3]int
	reading sync.WaitGroup
	// ran gets the host of a run, if the test is waiting.
	ran chan int

	mu sync.Mutex
	// tokens has the runs of each tick, and runs counts them by language.
	tokens map[int64][]int64
	runs   map[string]int
}

// TestScheduledJobRunsOncePerTick strikes the host that has just run the job, or a node. It lasts ten minutes in the soak tier.
func TestScheduledJobRunsOncePerTick(t *testing.T) {
	if !testenv.Soak {
		t.Parallel() // it ends before TestContract starts the JVMs that saturate the machine
	}
	h := &jobHosts{ran: make(chan int), tokens: make(map[int64][]int64), runs: make(map[string]int)}
	h.env = &env{T: t, name: "job", cluster: startCluster(t, "--initial-splits", faults.Splits(2))}
	h.connect(3)
	for host := range h.workers {
		h.start(host)
	}
	rnd := rand.New(rand.NewPCG(1, 0))
	troubles := []func(int, *rand.Rand){h.kill, h.deploy, h.failNode, h.pause}
	began := time.Now()
	for i := 0; i < len(troubles) || time.Since(began) < testenv.Sized(0, 10*time.Minute); i++ {
		troubles[i%len(troubles)](h.awaitRun(), rnd)
	}
	h.awaitRun()
	for _, w := range h.workers {
		check(t, w.kill())
	}
	h.reading.Wait()
	ticks, last := slices.Sorted(maps.Keys(h.tokens)), int64(0)
	for _, tick := range ticks {
		if tokens := h.tokens[tick]; len(tokens) > 1 || tokens[0] <= last {
			t.Errorf("tick %d ran with the tokens %v, after token %d", tick, tokens, last)
		}
		last = h.tokens[tick][0]
	}
	t.Logf("%d of %d ticks ran: %v", len(ticks), ticks[len(ticks)-1]-ticks[0]+1, h.runs)
}

func (h *jobHosts) awaitRun() int {
	select {
	case host := <-h.ran:
		return host
	case <-time.After(4 * jobPeriod):
		h.Fatalf("the job no longer runs; the queue is %v", h.queue())
		return 0
	}
}

func (h *jobHosts) start(host int) {
	e := *h.env
	e.lang = languages[(host+h.starts[host])%len(languages)]
	e.command = e.lang.command(h.T)
	h.starts[host]++
	w := e.spawn("schedule", fmt.Sprint("host-", host), jobTTL,
		fmt.Sprint("period_ms=", jobPeriod.Milliseconds()), fmt.Sprint("skew_ms=", int64(host)*jobSkew.Milliseconds()/2),
		fmt.Sprint("hold_at_least_ms=", jobMinimum.Milliseconds()), fmt.Sprint("late_ms=", jobDelay.Milliseconds()))
	w.send("start")
	h.workers[host] = w
	h.reading.Go(func() {
		for ev := range w.events {
			var tick, token int64
			if _, err := fmt.Sscanf(ev.kind+" "+ev.text, "ran %d %d", &tick, &token); err != nil {
				continue
			}
			h.mu.Lock()
			h.tokens[tick] = append(h.tokens[tick], token)
			h.runs[e.lang.name]++
			h.mu.Unlock()
			select {
			case h.ran <- host:
			default:
			}
		}
	})
}

func (h *jobHosts) kill(host int, _ *rand.Rand) {
	check(h.T, h.workers[host].kill())
	h.start(host)
}

// deploy shuts a host down, and starts its replacement meanwhile.
func (h *jobHosts) deploy(host int, _ *rand.Rand) {
	h.workers[host].send("exit")
	h.start(host)
}

// pause stops the running host or the next one, often past the next tick's minimum.
func (h *jobHosts) pause(host int, rnd *rand.Rand) {
	w := h.workers[(host+rnd.IntN(2))%len(h.workers)]
	check(h.T, w.signal(syscall.SIGSTOP))
	time.Sleep(jobMinimum + time.Duration(rnd.Int64N(int64(jobPeriod+jobSkew))))
	check(h.T, w.signal(syscall.SIGCONT))
}

// failNode kills or freezes a leader at any moment of the period.
func (h *jobHosts) failNode(_ int, rnd *rand.Rand) {
	time.Sleep(time.Duration(rnd.Int64N(int64(jobPeriod))))
	var n *faults.Node
	for _, i := range rnd.Perm(len(h.nodes)) {
		if led, _ := h.nodes[i].ShardsLed(h.bound()); led > 0 || n == nil {
			n = h.nodes[i]
		}
	}
	fail, restore := n.Kill, n.Launch
	if rnd.IntN(2) == 0 {
		fail, restore = n.Freeze, n.Thaw
	}
	check(h.T, fail())
	time.Sleep(jobMinimum)
	check(h.T, restore())
}
