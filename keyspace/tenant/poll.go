package tenant

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// pollTimeout bounds the search for a leader, and retryDelay is the pause between its attempts.
	pollTimeout = time.Second
	retryDelay  = 100 * time.Millisecond
	// maxLag bounds the wait for a known leader, whose read barrier takes as long as its apply lags.
	maxLag = 10 * time.Second
	// refreshDelay precedes a measurement that a write has requested. It bounds their rate, and slows a
	// client that retries rejected writes without a pause.
	refreshDelay = 10 * time.Millisecond
)

// byShard groups accounts by their shards. Writes leave out the silent shards, so that they do not wait for them.
func (e *Enforcer) byShard(accounts map[string]*account, withSilent bool) map[uint64][]*account {
	e.mu.Lock()
	defer e.mu.Unlock()
	shards := make(map[uint64][]*account)
	for _, a := range accounts {
		for id, p := range a.parts {
			if !p.retired && (withSilent || !p.silent) {
				shards[id] = append(shards[id], a)
			}
		}
	}
	return shards
}

func (e *Enforcer) pollAll(ctx context.Context, shards map[uint64][]*account) {
	var wg sync.WaitGroup
	for shard, accounts := range shards {
		wg.Go(func() { e.poll(ctx, shard, accounts) })
	}
	wg.Wait()
}

// poll measures one shard for some accounts.
func (e *Enforcer) poll(ctx context.Context, shard uint64, accounts []*account) {
	r, written := request{Shard: shard}, make([]usage, len(accounts))
	e.mu.Lock()
	e.polls++
	number := e.polls
	for i, a := range accounts {
		r.Prefixes = append(r.Prefixes, a.prefix)
		if p := a.parts[shard]; p != nil {
			written[i] = p.written
		}
	}
	e.mu.Unlock()

	result, remote := e.askLeader(ctx, r), e.c.Replica(shard) == nil
	if ctx.Err() != nil {
		return // this says nothing about the shard
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	for i, a := range accounts {
		if p := a.parts[shard]; p != nil && p.poll < number {
			p.silent = result == nil
			if !p.silent {
				p.used, p.covered, p.poll = result[i], written[i], number
			}
			p.remote = remote
			a.sum()
		}
	}
}

// askLeader returns a measurement, or nil if no leader responds in time. After pollTimeout it only waits for a call
// to the node that still leads.
func (e *Enforcer) askLeader(ctx context.Context, r request) []usage {
	var asked atomic.Uint64 // the node of the call in flight
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithTimeout(ctx, maxLag)
	defer cancel()
	watching.Go(func() {
		defer cancel()
		for timing.Sleep(ctx, pollTimeout); ctx.Err() == nil; timing.Sleep(ctx, retryDelay) {
			if node := asked.Load(); node == 0 || node != e.c.Leader(r.Shard) {
				return
			}
		}
	})
	for ; ctx.Err() == nil; timing.Sleep(ctx, retryDelay) {
		for _, node := range e.candidates(r.Shard) {
			asked.Store(node)
			if result, err := e.call(ctx, node, r); err == nil && len(result) == len(r.Prefixes) {
				return result
			}
		}
		asked.Store(0)
	}
	return nil
}

// candidates returns the nodes with a replica of a shard, the probable leader first.
func (e *Enforcer) candidates(shard uint64) (nodes []uint64) {
	leader := e.c.Leader(shard)
	if leader != 0 {
		nodes = append(nodes, leader)
	}
	for _, node := range e.c.State().Shards[shard].Replicas {
		if node != leader {
			nodes = append(nodes, node)
		}
	}
	return nodes
}
