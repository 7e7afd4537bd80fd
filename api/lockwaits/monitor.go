// Package lockwaits reports the waits in lock queues while they last: as metrics, in the log and to latchkey check.
//
// The leader of each shard periodically finds the queues in its keys. It thus sees every kind of queue, and adds nothing
// to a write or a scrape. Nothing in the lock protocol depends on it. See docs/design/lock-waits.md.
//
// This package is not a public API.
package lockwaits

import (
	"context"
	"log/slog"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/api/lockmetrics"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// After a round, the monitor pauses pauseFactor times as long, from minPause to maxPause. It thus takes at most
	// 2% of a core, unless a round takes more than a second.
	pauseFactor        = 50
	minPause, maxPause = 5 * time.Second, time.Minute
	// readTimeout bounds the reads of a round that may need other nodes.
	readTimeout = 2 * time.Second
)

// Locks is the part of lock.Service that describes a queue.
type Locks interface {
	QueueAt(ctx context.Context, name string, rev int64) (*lock.Queue, error)
	Age(at lock.Epoch) time.Duration
}

// Monitor measures the waits in the shards that its node leads.
type Monitor struct {
	// Board receives the results.
	Board  *Board
	Shards func() []Shard
	// Read serves a query with the server's permissions.
	Read  func(context.Context, router.Query) (*pb.RangeResponse, error)
	Locks Locks
	// Revision returns the cluster's revision. That of an idle shard may have been compacted.
	Revision func(context.Context) (int64, error)
	Timeline lock.Timeline
	TenantOf func(queue string) lockmetrics.Tenant
	// Describe returns a queue entry with its details as of a time.
	Describe func(ctx context.Context, q *lock.Queue, e *lock.Standing, at time.Time) *latchkeyv1.Place
	Logger   *slog.Logger

	// scans and awaited are those of the last round. awaited has the locks with waiters, by the prefix of their keys.
	scans   map[*mvcc.Store]shardScan
	awaited map[string]*awaited
}

// awaited is a lock that has had waiters in consecutive rounds.
type awaited struct {
	summary

	tenant lockmetrics.Tenant
	// since is the first of the rounds that have seen the present holders.
	since time.Time
	// wait is the oldest waiter's age, or the time since since if that is longer. The latter reveals a stuck
	// holder whose waiters time out and retry.
	wait time.Duration
	// holder is nil until the wait is long, and after each grant.
	holder *holder
	// logged is set from the log line until the wait is no longer long.
	logged bool
}

// Run measures until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	for pause := minPause; timing.Sleep(ctx, pause); {
		began := time.Now()
		queues := m.findQueues(ctx)
		pause = min(max(pauseFactor*time.Since(began), minPause), maxPause)
		m.Board.publish(m.measure(ctx, queues))
	}
}

// findQueues returns the contended queues of the shards that this node leads.
func (m *Monitor) findQueues(ctx context.Context) (queues []summary) {
	shards := m.Shards()
	scans := make(map[*mvcc.Store]shardScan, len(shards))
	for _, shard := range shards {
		scan, err := scanShard(ctx, shard, m.scans[shard.Store])
		if err != nil {
			continue // the replica is being replaced or removed, or the node stops
		}
		scans[shard.Store] = scan
	}
	m.scans = scans

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	for _, shard := range shards {
		for _, found := range scans[shard.Store].queues {
			q := found.summary
			if found.divided && q.granted != 0 {
				q = m.readDivided(ctx, shard, q.prefix)
			}
			if q.hasWaiters() {
				queues = append(queues, q)
			}
		}
	}
	return queues
}

// measure turns the queues of a round into its result.
func (m *Monitor) measure(ctx context.Context, queues []summary) *result {
	now, r := time.Now(), newResult()
	current := make(map[string]*awaited, len(m.awaited))
	var long []*awaited
	for _, q := range queues {
		tenant := m.TenantOf(q.prefix)
		totals := r.of(tenant.Prefix)
		var ages [kinds]time.Duration
		for k, w := range q.waiting {
			if w.count > 0 {
				ages[k] = m.age(w, now)
				totals.waiters[k] += w.count
				totals.oldest[k] = max(totals.oldest[k], ages[k])
			}
		}
		if q.waiting[forLock].count == 0 {
			continue
		}
		a := m.follow(q, now)
		a.tenant, a.wait = tenant, max(ages[forLock], now.Sub(a.since))
		current[q.prefix] = a
		if tenant.LongWait > 0 && a.wait >= tenant.LongWait {
			totals.long++
			long = append(long, a)
		} else {
			a.logged = false
		}
	}
	m.awaited = current
	r.longest = m.report(ctx, long)
	return r
}

// follow returns the state of a lock with waiters, updated for this round.
func (m *Monitor) follow(q summary, now time.Time) *awaited {
	a := m.awaited[q.prefix]
	if a == nil {
		a = new(awaited)
	}
	if a.granted != q.granted {
		a.since, a.holder = now, nil
	}
	a.summary = q
	return a
}

// age returns how long the oldest waiter has waited. If this node has missed its arrival, it trusts the clock of
// the waiter's gateway. The entries of etcd's recipes have no such time, so their ages are then lower bounds.
func (m *Monitor) age(w waiting, now time.Time) time.Duration {
	age, known := m.Timeline.Age(w.token, now)
	if known {
		return age
	}
	return max(age, m.Locks.Age(w.asked))
}
