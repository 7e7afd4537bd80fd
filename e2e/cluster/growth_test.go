//go:build integration

package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// growthLocks is the number of locks that the workers of TestGrowthUnderLoad contend for.
	growthLocks = 300
	// growthTTL is that of their sessions, in seconds.
	growthTTL = 20
)

// holdFunc holds a lock while work runs. It returns client.ErrExpired or client.ErrTaken if the lock was lost meanwhile.
type holdFunc func(ctx context.Context, name string, work func(token int64)) error

// holdWithDo uses the Go client's default call.
func holdWithDo(tb testing.TB, etcd *clientv3.Client) holdFunc {
	tb.Helper()
	c := client.New(etcd)
	return func(ctx context.Context, name string, work func(int64)) error {
		return c.Do(ctx, name, func(_ context.Context, token fence.Token) error {
			work(int64(token))
			return nil
		})
	}
}

// holdWithMutex uses etcd's recipe, with one session for all calls.
func holdWithMutex(tb testing.TB, etcd *clientv3.Client) holdFunc {
	tb.Helper()
	session, err := concurrency.NewSession(etcd, concurrency.WithTTL(growthTTL))
	if err != nil {
		tb.Fatal(err)
	}
	return func(ctx context.Context, name string, work func(int64)) error {
		m := concurrency.NewMutex(session, name)
		// A lock that is not given back stays with the session, also after an error of Lock.
		defer func() {
			for ctx.Err() == nil && m.Key() != "\x00" && m.Unlock(ctx) != nil {
				timing.Sleep(ctx, 10*time.Millisecond)
			}
		}()
		owned := func() (token int64, _ error) {
			resp, err := etcd.Txn(ctx).If(m.IsOwner()).Then(clientv3.OpGet(m.Key())).Commit()
			if err != nil {
				return 0, err
			}
			if !resp.Succeeded {
				return 0, client.ErrTaken
			}
			return resp.Responses[0].GetResponseRange().Kvs[0].CreateRevision, nil
		}
		if err := m.Lock(ctx); err != nil {
			return err
		}
		token, err := owned()
		if err != nil {
			return err
		}
		work(token)
		_, err = owned()
		return err
	}
}

// TestGrowthUnderLoad grows a cluster from three nodes to nine with the manual's commands, under each kind of lock.
// All nodes must end with data and load, no holder may lose its lock, and no lock may have two holders.
func TestGrowthUnderLoad(t *testing.T) {
	for name, test := range map[string]struct {
		holder func(testing.TB, *clientv3.Client) holdFunc
		sizes  []int
	}{"Do": {holdWithDo, []int{6, 9}}, "Mutex": {holdWithMutex, []int{9}}} {
		t.Run(name, func(t *testing.T) {
			s := startScaling(t, 6)
			finish := s.startLocking(test.holder)
			s.page.RunAgain("scale-factor")
			s.page.RunAgain("scale-auto", "--auto-shard on", fmt.Sprintf("--auto-shard on --window %v --split-load 10", scaleWindow))
			nodes := []string{"n1", "n2", "n3"}
			for _, size := range test.sizes {
				s.phase(fmt.Sprint("grow to ", size), func() {
					for len(nodes) < size {
						nodes = append(nodes, fmt.Sprint("n", len(nodes)+1))
						s.add(s.nodes[nodes[len(nodes)-1]])
					}
					s.awaitRest(2*scaleWindow, nodes...)
					s.retry("all nodes have data and load", s.checkAllLoaded)
				})
			}
			s.retry("the plan advises a cap on the voters", func() error {
				return s.prints("scale-plan", `\nCapacity: all 9 members vote.* instead of 4\..*--system-voters 5\n`)
			})
			t.Log(s.page.RunAgain("scale-status"), s.page.RunAgain("scale-plan"))
			finish()
			kept(t, &s.report)
		})
	}
}

// checkAllLoaded returns an error unless every node has data, and at least a third of the busiest node's writes.
func (s *scaling) checkAllLoaded() error {
	status, err := s.placement().GetPlacement(s.bound(), &latchkeyv1.GetPlacementRequest{})
	var most float64
	for _, n := range status.GetNodes() {
		most = max(most, n.GetWritesPerSecond())
	}
	for _, n := range status.GetNodes() {
		if n.GetBytes() == 0 || n.GetWritesPerSecond() <= most/3 {
			return fmt.Errorf("%s has too little of the data or the load: %v", n.GetName(), status.GetNodes())
		}
	}
	return err
}

// startLocking starts workers that contend for many locks, and holders that keep a few others until finish is called.
func (s *scaling) startLocking(holder func(testing.TB, *clientv3.Client) holdFunc) (finish func()) {
	var running sync.WaitGroup
	// The calls outlast the load, so that the holders can check their locks at the end.
	calls, abort := context.WithCancel(s.t.Context())
	load, stop := context.WithCancel(calls)
	var locks [growthLocks]struct{ inside, token atomic.Int64 }
	var failures sync.Map
	hold := func(h holdFunc, i int, work func()) error {
		name, l := fmt.Sprintf("/jobs/%03d", i), &locks[i]
		err := h(calls, name, func(token int64) {
			if n := l.inside.Add(1); n != 1 {
				s.report.Violation("%s has %d holders", name, n)
			}
			if last := l.token.Swap(token); token <= last {
				s.report.Violation("%s: token %d after %d", name, token, last)
			}
			work()
			l.inside.Add(-1)
			s.report.Operations.Add(1)
		})
		if errors.Is(err, client.ErrExpired) || errors.Is(err, client.ErrTaken) {
			s.report.Violation("%s was lost by its holder: %v", name, err)
		} else if err != nil {
			failures.Store(err.Error(), true)
		}
		return err
	}
	// Every 25th lock is held throughout.
	const every = 25
	for w := range growthLocks / every {
		worker, keeper := holder(s.t, s.clients[w%3]), holder(s.t, s.clients[w%3])
		running.Go(func() {
			if err := hold(keeper, w*every, func() { <-load.Done() }); err != nil {
				s.report.Violation("lock %d was not held throughout: %v", w*every, err)
			}
		})
		running.Go(func() {
			for timing.Sleep(load, 50*time.Millisecond) {
				if i := rand.N(growthLocks); i%every != 0 {
					_ = hold(worker, i, func() { timing.Sleep(load, 20*time.Millisecond) }) // hold has recorded the error
				}
			}
		})
	}
	s.t.Cleanup(func() {
		abort()
		running.Wait()
	})
	return func() {
		stop()
		defer time.AfterFunc(patience, abort).Stop()
		running.Wait()
		for text := range failures.Range {
			s.t.Log("a call failed: ", text)
		}
	}
}
