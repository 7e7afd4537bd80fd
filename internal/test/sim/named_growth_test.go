//go:build integration

package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/system"
)

// growthCycles is the number of lock cycles per second in TestLockLoadSpreadsOverNineNodes, and its split threshold.
const growthCycles = 50

// lockCycle acquires a lock with a new session, calls work, and releases the lock.
type lockCycle func(ctx context.Context, locks *lock.Service, name string, work func()) error

// doCycle makes the calls of the Go client's Do.
func doCycle(ctx context.Context, locks *lock.Service, name string, work func()) error {
	s, err := locks.OpenSession(ctx, 10*time.Second, name)
	if err != nil {
		return err
	}
	_, err = locks.Acquire(ctx, &lock.Request{Name: name, Session: s.ID, Wait: time.Minute, SkipRenewal: true})
	if err != nil {
		return err
	}
	work()
	return locks.CloseSession(ctx, s.ID)
}

// mutexCycle makes the writes of a concurrency.Mutex with a session of its own.
func mutexCycle(ctx context.Context, locks *lock.Service, name string, work func()) error {
	s, err := locks.OpenSession(ctx, 10*time.Second, "")
	if err != nil {
		return err
	}
	held, err := locks.Lock(ctx, []byte(name), s.ID)
	if err != nil {
		return err
	}
	work()
	_, err = locks.Unlock(ctx, []byte(held.Key))
	if err != nil {
		return err
	}
	return locks.CloseSession(ctx, s.ID)
}

func growthName(i int) string { return fmt.Sprintf("jobs/%02d", i) }

// One shard on three of nine nodes spreads over all of them under as many lock cycles as the threshold names writes.
// TestGrowthUnderLoad in e2e/cluster does this with real processes and clients.
func TestLockLoadSpreadsOverNineNodes(t *testing.T) {
	for name, cycle := range map[string]lockCycle{"Do": doCycle, "Mutex": mutexCycle} {
		t.Run(name, func(t *testing.T) {
			driven(t, 9, nil, func(c *cluster) {
				locks := c.node(1).member.Locks
				held := make(map[string]int64)
				for i := 5; i < 90; i += 10 {
					g, err := locks.Acquire(c.ctx, &lock.Request{Name: growthName(i) + "-held", TTL: time.Hour})
					if err != nil {
						c.tb.Fatal(err)
					}
					held[growthName(i)+"-held"] = g.Token
				}
				c.setPlacement(func(p *system.PlacementRecord) { p.Auto, p.SplitLoad, p.Window = true, growthCycles, 2 })
				stop := c.startLockCycles(cycle)
				defer stop()
				state := c.awaitPlacement("every node holds a loaded shard", func(s *system.State) bool {
					loaded := make(map[uint64]bool)
					for _, r := range s.Map.Ranges() {
						report, _ := c.node(1).member.Board.Shard(r.Shard)
						for _, node := range s.StoringNodes(r.Shard) {
							loaded[node] = loaded[node] || report.Writes > growthCycles/4
						}
					}
					maps.DeleteFunc(loaded, func(_ uint64, is bool) bool { return !is })
					return len(loaded) == 9
				})
				stop()
				for name, token := range held {
					if valid, _, err := locks.Validate(c.ctx, name, token); !valid {
						c.tb.Errorf("%s was lost: %v", name, err)
					}
					s, err := locks.OpenSession(c.ctx, time.Minute, name)
					if err != nil || state.Map.Owner(keys.LeasePosition(s.ID)) != state.Map.Owner(keys.Position([]byte(name+"/"))) {
						c.tb.Errorf("the session for %s is not on that lock's shard: %v", name, err)
					}
				}
			})
		})
	}
}

// The lock "jobs" is idle while the writes are sampled. Every key that divides the load would divide its queue.
func TestAutomaticSplitSparesAnIdleLock(t *testing.T) {
	driven(t, 6, nil, func(c *cluster) {
		member := c.node(1).member
		session, err := member.Locks.OpenSession(c.ctx, time.Hour, "jobs")
		if err == nil {
			_, err = member.Locks.Campaign(c.ctx, []byte("jobs"), session.ID, nil)
		}
		if err != nil {
			c.tb.Fatal(err)
		}
		c.setPlacement(func(p *system.PlacementRecord) { p.Auto, p.SplitLoad, p.Window = true, growthCycles, 2 })
		stop := c.startLockCycles(doCycle)
		defer stop()
		c.awaitPlacement("the leader names the lock", func(s *system.State) bool {
			ranges := s.Map.Ranges()
			if len(ranges) > 1 {
				c.tb.Fatalf("the shard was split at %q", ranges[1].Keys.Start)
			}
			report, _ := member.Board.Shard(ranges[0].Shard)
			return strings.Contains(report.Advice.Obstacle, `the lock "jobs"`)
		})
		if err := member.Locks.CloseSession(c.ctx, session.ID); err != nil {
			c.tb.Fatal(err)
		}
		c.awaitPlacement("the shard is split", func(s *system.State) bool { return len(s.Map.Ranges()) > 1 })
	})
}

// startLockCycles starts growthCycles cycles per second on 90 locks, and checks that none has two holders.
func (c *cluster) startLockCycles(cycle lockCycle) (stop func()) {
	load, cancel := context.WithCancel(c.ctx)
	var running sync.WaitGroup
	var inside [90]atomic.Int32
	rnd := rand.New(rand.NewPCG(testenv.Seed(c.tb), 0))
	running.Go(func() {
		for n := 0; pause(load, time.Second/growthCycles); n++ {
			i := rnd.IntN(len(inside))
			running.Go(func() {
				// A call may fail during a split or a move. Its session then expires.
				_ = cycle(load, c.node(uint64(n%3+1)).member.Locks, growthName(i), func() {
					if inside[i].Add(1) > 1 {
						c.tb.Errorf("%s has two holders", growthName(i))
					}
					time.Sleep(50 * time.Millisecond)
					inside[i].Add(-1)
				})
			})
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
