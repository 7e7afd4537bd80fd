package provider

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const election = time.Second

// nodes are three providers whose statuses a test sets. A node without one never responds.
type nodes struct {
	*Locator
	t        *testing.T
	statuses sync.Map
	probes   atomic.Int64
}

func locate(t *testing.T, fn func(n *nodes)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		defer wg.Wait()
		n := &nodes{t: t}
		n.Locator = NewLocator(LocatorConfig{
			Nodes: func() []uint64 { return []uint64{1, 2, 3} }, Election: election,
			Go: func(fn func(context.Context)) error {
				wg.Go(func() { fn(t.Context()) })
				return nil
			},
			Probe: func(ctx context.Context, node uint64) error {
				n.probes.Add(1)
				time.Sleep(time.Duration(node) * time.Millisecond)
				if s, ok := n.statuses.Load(node); ok {
					n.Note(node, s.(Status))
					return nil
				}
				<-ctx.Done()
				return ctx.Err()
			},
		})
		fn(n)
	})
}

func (n *nodes) follow(leader, term uint64, of ...uint64) {
	for _, node := range of {
		n.statuses.Store(node, Status{Serves: true, Leader: leader, Term: term})
	}
}

// settled returns the target after all responsive nodes have answered.
func (n *nodes) settled(leaderless bool) (target Target) {
	n.t.Helper()
	for range 2 {
		var err error
		if target, err = n.Await(n.t.Context(), leaderless, func() error { return nil }); err != nil {
			n.t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return target
}

func TestLocatorPrefersTheLeaderOfTheHighestTerm(t *testing.T) {
	locate(t, func(n *nodes) {
		n.follow(1, 4, 1)
		n.follow(3, 5, 2, 3)
		if got := n.settled(false).Node; got != 3 {
			n.t.Errorf("chose node %d", got)
		}
	})
}

func TestLocatorAbandonsAStalledLeader(t *testing.T) {
	locate(t, func(n *nodes) {
		n.follow(1, 4, 1, 2, 3)
		first := n.settled(false)
		n.statuses.Delete(uint64(1))
		n.Begin()
		time.Sleep(2 * election)
		n.End()
		if next := n.settled(false); first.Over.Err() == nil || next.Node == 1 {
			n.t.Errorf("calls to node 1 go on: %v, next node %d", first.Over.Err(), next.Node)
		}
	})
}

func TestLocatorIsQuietWhenIdleAndProbesAfterwards(t *testing.T) {
	locate(t, func(n *nodes) {
		n.follow(1, 4, 1, 2, 3)
		n.settled(false)
		before := n.probes.Load()
		n.statuses.Delete(uint64(1))
		n.follow(2, 5, 2, 3)
		time.Sleep(time.Minute)
		if sent := n.probes.Load() - before; sent != 0 {
			n.t.Errorf("%d probes while idle", sent)
		}
		if target, err := n.Await(n.t.Context(), false, func() error { return nil }); err != nil || target.Node != 2 {
			n.t.Errorf("chose node %d, %v", target.Node, err)
		}
	})
}

func TestLocatorWithoutALeader(t *testing.T) {
	locate(t, func(n *nodes) {
		n.follow(0, 4, 2)
		if got := n.settled(true).Node; got != 2 {
			n.t.Errorf("chose node %d for a stale read", got)
		}
		gone, began, before := errors.New("gone"), time.Now(), n.probes.Load()
		_, err := n.Await(n.t.Context(), false, func() error {
			if time.Since(began) > 10*election {
				return gone
			}
			return nil
		})
		if sent := n.probes.Load() - before; !errors.Is(err, gone) || sent > 150 {
			n.t.Errorf("%v after %d probes", err, sent)
		}
	})
}

type counted struct{ closed *atomic.Int64 }

func (c counted) Close() { c.closed.Add(1) }

func TestSessionsEndOnceAndNeverInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Sessions[counted]
		var closed atomic.Int64
		want := func(when string, n int64) {
			t.Helper()
			synctest.Wait()
			if closed.Load() != n {
				t.Fatalf("%s: %d closed, want %d", when, closed.Load(), n)
			}
		}
		id := s.Add(counted{&closed}, time.Second)
		_, release, _ := s.Use(id)
		time.Sleep(time.Minute)
		want("in use", 0)
		release()
		time.Sleep(2 * time.Second)
		want("idle", 1)
		if _, _, ok := s.Use(id); ok {
			t.Error("an ended session was found")
		}
		_, release, _ = s.Use(s.Add(counted{&closed}, time.Second))
		s.Close()
		want("closed while in use", 1)
		release()
		s.Add(counted{&closed}, time.Second)
		want("closed", 3)
	})
}
