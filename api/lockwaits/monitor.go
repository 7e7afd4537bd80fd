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

	"github.com/latchkey-db/latchkey/api/lockmetrics"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// After a round, the monitor pauses for about 50 times the CPU time of the keys that it has walked and the values that it
	// has loaded. The round's duration would do the same on an idle node, but would delay the reports of a busy one.
	pausePerKey, pausePerValue = 20 * time.Microsecond, 400 * time.Microsecond
	minPause, maxPause         = 5 * time.Second, time.Minute
	// readTimeout bounds the reads of a round that may need other nodes.
	readTimeout = 2 * time.Second
	// maxBackoff is how long a lock stays awaited without a waiter, while its holder stays the same.
	maxBackoff = time.Minute
)

// Locks is the part of lock.Service that dates queue entries.
type Locks interface {
	Times(ctx context.Context, name string, rev int64, e *lock.Standing, timeline lock.Timeline) lock.Times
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
	Logger   *slog.Logger

	// scans and awaited are those of the last round. awaited is keyed by prefix.
	scans   map[*mvcc.Store]shardScan
	awaited map[string]*awaited
	// pause follows the present round. It grows with the work of that round.
	pause time.Duration
}

// awaited is a lock that has waiters, or whose waiters may be about to retry.
type awaited struct {
	summary

	tenant lockmetrics.Tenant
	// first and last are the first and the last round that have seen waiters since the newest grant.
	first, last time.Time
	// wait is the oldest waiter's age in the last of those rounds, or the time since the first if that is longer.
	// The latter reveals a stuck holder whose waiters time out and retry.
	wait time.Duration
	// atLeast says that the oldest waiter may be older.
	atLeast bool
	// grant is when the oldest holder got the lock, as far as that is known.
	grant grant
	// logged is set from the log line until the wait is no longer long.
	logged bool
}

// Run measures until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	for timing.Sleep(ctx, min(max(m.pause, minPause), maxPause)) {
		m.round(ctx)
	}
}

func (m *Monitor) round(ctx context.Context) {
	m.pause = 0
	m.Board.publish(m.measure(ctx, m.findQueues(ctx)))
}

// findQueues returns the queues that have waiters or are awaited, in the shards that this node leads.
func (m *Monitor) findQueues(ctx context.Context) (queues []summary) {
	shards := m.Shards()
	scans := make(map[*mvcc.Store]shardScan, len(shards))
	for _, shard := range shards {
		scan, err := m.scanShard(ctx, shard)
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
			if q.hasWaiters() || m.awaited[q.prefix] != nil {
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
		for k, w := range q.waiting {
			if w.count > 0 {
				age, _ := m.age(w, now)
				totals.waiters[k] += w.count
				totals.oldest[k] = max(totals.oldest[k], age)
			}
		}
		a := m.follow(q, now)
		if a == nil {
			continue
		}
		a.tenant = tenant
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

// follow returns the state of a lock after this round, or nil if it is not awaited.
func (m *Monitor) follow(q summary, now time.Time) *awaited {
	a, waits := m.awaited[q.prefix], q.waiting[forLock].count > 0
	stalled := a != nil && a.granted == q.granted
	switch {
	case !waits && (!stalled || now.Sub(a.last) > maxBackoff):
		return nil
	case a == nil:
		a = new(awaited)
	}
	if !stalled {
		a.first = now
	}
	if a.holder.EntryRef != q.holder.EntryRef {
		a.grant = grant{at: now, bound: true}
	}
	if waits {
		age, known := m.age(q.waiting[forLock], now)
		a.last, a.wait, a.atLeast = now, max(age, now.Sub(a.first)), !known
	}
	a.summary = q
	return a
}

// age returns how long the oldest waiter has waited. If this node has missed its arrival, it trusts the times that the
// gateways have put into the entries. Those of etcd's recipes have none, so the age is then only a lower bound.
func (m *Monitor) age(w waiting, now time.Time) (age time.Duration, known bool) {
	age, known = m.Timeline.Age(w.token, now)
	if !known {
		age = max(age, m.Locks.Age(w.asked))
	}
	return age, known
}
