package lock

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/deadlock"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// detectInterval is the time between two searches for deadlocks. A shorter wait causes no search.
	detectInterval = 300 * time.Millisecond
	// confirmTimeout bounds confirmEntries, and confirmConcurrency its concurrent reads on one shard.
	confirmTimeout     = 5 * time.Second
	confirmConcurrency = 64
)

// detectDeadlocks searches for deadlocks periodically, as long as this node has a waiter with a client ID.
func (s *Service) detectDeadlocks() {
	beat := time.NewTicker(detectInterval)
	defer beat.Stop()
	for {
		select {
		case <-beat.C:
		case <-s.life.Context().Done():
			return
		}
		clients, waiting := s.blockingClients()
		if !waiting {
			return
		}
		if len(clients) > 0 {
			s.breakDeadlocks(clients)
		}
	}
}

// breakDeadlocks finds the deadlocks that involve clients, and fails the victims' calls at this node. The nodes' reports
// are stale and from different times. So it confirms that the entries exist, and then queries the nodes again. Neither an
// entry nor a call ever returns, so those in both reports all existed at the time of the confirmation. Each client was
// then waiting for the next, which lasts until one gives up.
func (s *Service) breakDeadlocks(clients []string) {
	first := s.search(s.otherNodes())
	first.follow(clients)
	found := slices.DeleteFunc(deadlock.Find(first.waits), func(d deadlock.Deadlock) bool { return len(s.calls(&d)) == 0 })
	if len(found) == 0 {
		return
	}
	confirmed := s.confirmEntries(found)
	again := s.search(first.nodes)
	again.ask(clientsOf(found))
	for i := range found {
		d := &found[i]
		cycle, ok := cycleError(d, confirmed)
		if ok && lasts(d, again.waits) {
			for _, w := range s.calls(d) {
				w.tr.end(w, cycle)
			}
		}
	}
}

// otherNodes returns the other nodes of the cluster.
func (s *Service) otherNodes() []uint64 {
	if s.peers == nil {
		return nil
	}
	return s.peers.Others()
}

// calls returns the calls on this node that must fail for a deadlock.
func (s *Service) calls(d *deadlock.Deadlock) []*waiter {
	victim := &d.Cycle[0]
	return slices.DeleteFunc(s.waitersOf(victim.Client), func(w *waiter) bool {
		return !slices.ContainsFunc(d.Proof, func(p deadlock.Wait) bool {
			return p.EntryRef == victim.EntryRef && slices.Contains(p.Calls, w.attempt)
		})
	})
}

// clientsOf returns the clients of deadlocks.
func clientsOf(found []deadlock.Deadlock) (clients []string) {
	known := make(map[string]bool)
	for _, d := range found {
		for _, w := range d.Proof {
			if !known[w.Client] {
				known[w.Client] = true
				clients = append(clients, w.Client)
			}
		}
	}
	return clients
}

// confirmEntries reads the queue entries of some deadlocks after read barriers, and returns those that exist.
func (s *Service) confirmEntries(found []deadlock.Deadlock) map[deadlock.EntryRef]*mvccpb.KeyValue {
	wanted := make(map[deadlock.EntryRef]bool)
	for _, d := range found {
		for _, w := range d.Proof {
			wanted[w.EntryRef] = true
			for _, b := range w.Before {
				wanted[b.EntryRef] = true
			}
		}
	}
	ctx, cancel := context.WithTimeout(s.life.Context(), confirmTimeout)
	defer cancel()
	var mu sync.Mutex
	confirmed := make(map[deadlock.EntryRef]*mvccpb.KeyValue, len(wanted))
	byShard := make(map[uint64][]deadlock.EntryRef)
	for p := range wanted {
		id := s.shardOf([]byte(p.Key))
		byShard[id] = append(byShard[id], p)
	}
	var shards sync.WaitGroup
	for _, entries := range byShard {
		shards.Go(func() {
			var g errgroup.Group
			g.SetLimit(confirmConcurrency)
			for _, p := range entries {
				g.Go(func() error {
					resp, err := s.store.ReadAsServer(ctx, router.Query{Range: &pb.RangeRequest{Key: []byte(p.Key)}, Consistency: router.InShard})
					if err == nil && len(resp.Kvs) == 1 && resp.Kvs[0].CreateRevision == p.Created {
						mu.Lock()
						defer mu.Unlock()
						confirmed[p] = resp.Kvs[0]
					}
					return nil // the next search retries an unconfirmed entry
				})
			}
			_ = g.Wait()
		})
	}
	shards.Wait()
	return confirmed
}

// cycleError returns the error for a deadlock's victim, or false unless all of its entries are confirmed.
func cycleError(d *deadlock.Deadlock, confirmed map[deadlock.EntryRef]*mvccpb.KeyValue) (*DeadlockError, bool) {
	for _, w := range d.Proof {
		if confirmed[w.EntryRef] == nil || slices.ContainsFunc(w.Before, func(b deadlock.Before) bool { return confirmed[b.EntryRef] == nil }) {
			return nil, false
		}
	}
	e := &DeadlockError{}
	for _, w := range d.Cycle {
		e.Cycle = append(e.Cycle, Waiting{w.Client, w.Lock, w.Created, queue.EntryOf(confirmed[w.EntryRef]).Asked})
	}
	return e, true
}

// lasts reports whether a later report of waits still shows the deadlock.
func lasts(d *deadlock.Deadlock, later []deadlock.Wait) bool {
	clients := clientsOf([]deadlock.Deadlock{*d})
	theirs := slices.DeleteFunc(slices.Clone(later), func(w deadlock.Wait) bool { return !slices.Contains(clients, w.Client) })
	return slices.ContainsFunc(deadlock.Find(deadlock.Lasting(d.Proof, theirs)), func(now deadlock.Deadlock) bool {
		return now.Cycle[0].EntryRef == d.Cycle[0].EntryRef
	})
}

// end fails a waiter with a deadlock error, unless its turn has come.
func (tr *tracker) end(w *waiter, why *DeadlockError) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	w.notify(turn{err: why})
}
