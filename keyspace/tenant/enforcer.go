// Package tenant measures the usage of tenant quotas and enforces them at the gateway. See docs/design/quotas.md.
//
// This package is not a public API.
package tenant

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/base/share"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/system"
)

// interval is the time between two measurements of a shard, and between two exchanges of demand.
const interval = 500 * time.Millisecond

// Config describes the node that an Enforcer runs on.
type Config struct {
	Self uint64
	// State returns the node's latest system state.
	State func() *system.State
	// Replica returns the local replica of a shard, or nil if there is none or it is not active yet.
	Replica func(shard uint64) Replica
	// Leader returns the node that probably leads a shard, or 0.
	Leader func(shard uint64) uint64
	// Mesh reaches the other nodes.
	Mesh peercall.Mesh
	Log  *slog.Logger
}

// Enforcer admits the writes of one gateway, and measures the shards that its node leads.
type Enforcer struct {
	c     Config
	table atomic.Pointer[table]
	// unreported holds the parts of Unreported by interval, the current one first. Writers hold mu.
	unreported [reportLag]atomic.Int64

	// mu protects the accounts and the fields below. Nothing blocks while it is held.
	mu     sync.Mutex
	meters map[Replica]*meter
	// polls counts the measurements that have begun.
	polls uint64
	// busy holds the periodic calls in flight, so that a slow peer builds no queue.
	busy map[task]bool

	life *lifetime.Lifetime
}

// task is the measurement of a shard, or the delivery of demand to a node.
type task struct{ shard, node uint64 }

// table holds the accounts for one version of the quotas and one epoch of the shard map.
type table struct {
	version, epoch uint64
	quotas         []quota.Quota
	// accounts and index have only the quotas that limit writes.
	accounts map[string]*account
	index    keys.Prefixes[*account]
}

// Start starts an enforcer. It sends nothing while there are no quotas.
func Start(c Config) *Enforcer {
	e := &Enforcer{c: c, meters: make(map[Replica]*meter), busy: make(map[task]bool)}
	e.table.Store(new(table))
	e.life = lifetime.New(context.Background())
	e.life.Go(func(ctx context.Context) { periodic.Run(ctx, interval, e.tick) })
	return e
}

// Close stops the enforcer.
func (e *Enforcer) Close() { e.life.Stop() }

// current returns the table of the latest system state.
func (e *Enforcer) current() *table {
	matches := func(t *table, s *system.State) bool {
		return t.version == s.Quotas.Version && t.epoch == s.Cluster.Epoch
	}
	if t := e.table.Load(); matches(t, e.c.State()) {
		return t
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	old, state := e.table.Load(), e.c.State()
	if matches(old, state) {
		return old
	}
	t := &table{version: state.Quotas.Version, epoch: state.Cluster.Epoch, quotas: state.Quotas.List, accounts: make(map[string]*account)}
	shards := state.Map.Ranges()
	for _, q := range t.quotas {
		if !q.LimitsWrites() {
			continue
		}
		a := old.accounts[string(q.Prefix)]
		if a == nil {
			a = e.newAccount(q.Prefix)
		}
		a.limits = q
		a.rate.divide(q.Rate)
		a.follow(shards)
		t.accounts[string(q.Prefix)] = a
	}
	t.index = keys.NewPrefixes(t.accounts)
	e.table.Store(t)
	return t
}

func (e *Enforcer) newAccount(prefix []byte) *account {
	a := &account{prefix: prefix, parts: make(map[uint64]*part), exceeded: make(map[Limit]int64)}
	a.rate.peers = make(map[uint64]peerDemand)
	a.refresh.Join, a.refresh.Go = share.Same, e.spawn
	a.refresh.Ask = func(ctx context.Context, none struct{}) (struct{}, error) {
		timing.Sleep(ctx, refreshDelay)
		e.pollAll(ctx, e.byShard(map[string]*account{string(prefix): a}, false))
		return none, nil
	}
	return a
}

// spawn runs fn in a goroutine that Close waits for.
func (e *Enforcer) spawn(fn func(context.Context)) error {
	if !e.life.Go(fn) {
		return raft.ErrStopped
	}
	return nil
}

// tick starts the periodic work.
func (e *Enforcer) tick() {
	t := e.current()
	shards := e.byShard(t.accounts, true)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ageUnreportedLocked()
	maps.DeleteFunc(e.meters, func(_ Replica, m *meter) bool { return m.expire() })
	for shard, accounts := range shards {
		e.startLocked(task{shard: shard}, func(ctx context.Context) { e.poll(ctx, shard, accounts) })
	}
	r := request{Node: e.c.Self}
	for _, a := range t.accounts {
		a.rate.endInterval()
		a.rate.divide(a.limits.Rate)
		if a.rate.demand > 0 {
			r.Demand = append(r.Demand, demand{a.prefix, a.rate.demand})
		}
	}
	for node := range e.c.State().Nodes {
		if node != e.c.Self && len(r.Demand) > 0 {
			e.startLocked(task{node: node}, func(ctx context.Context) {
				ctx, cancel := context.WithTimeout(ctx, pollTimeout)
				defer cancel()
				_, _ = e.call(ctx, node, r) // the next message replaces a lost one
			})
		}
	}
}

// startLocked runs a task in the background, unless it is still running.
func (e *Enforcer) startLocked(t task, run func(context.Context)) {
	if e.busy[t] {
		return
	}
	e.busy[t] = true
	e.life.Go(func(ctx context.Context) {
		run(ctx)
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.busy, t)
	})
}
