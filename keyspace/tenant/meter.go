package tenant

import (
	"context"
	"maps"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
)

// meterIdle is how long a replica keeps counting a prefix that no gateway asks for.
const meterIdle = time.Minute

// Replica is a local replica of a data shard. Values for the same replica must be equal.
type Replica interface {
	// Confirm is a read barrier. It fails unless the replica leads.
	Confirm(ctx context.Context) (index uint64, err error)
	// Between runs fn between two applied batches.
	Between(fn func())
	Store() *mvcc.Store
}

// meter counts the usage of prefixes in one replica. It scans a prefix once and then follows the changes.
type meter struct {
	replica Replica
	// turn has capacity 1 and protects the fields below.
	turn     chan struct{}
	counters map[string]*counter
	// closed means that another meter may observe the replica.
	closed bool
}

type counter struct {
	keys, bytes, history atomic.Int64
	// since is the revision after which history was counted.
	since int64
	asked time.Time
}

// measureHere returns the usage of prefixes in a shard that this node leads. It includes every write that
// was acknowledged before the call.
func (e *Enforcer) measureHere(ctx context.Context, shard uint64, wanted [][]byte) ([]usage, error) {
	replica := e.c.Replica(shard)
	if replica == nil {
		return nil, raft.ErrNotLeader
	}
	if _, err := replica.Confirm(ctx); err != nil {
		return nil, err
	}
	e.mu.Lock()
	m := e.meters[replica]
	if m == nil {
		m = &meter{replica: replica, turn: make(chan struct{}, 1), counters: make(map[string]*counter)}
		e.meters[replica] = m
	}
	e.mu.Unlock()
	select {
	case m.turn <- struct{}{}:
		defer func() { <-m.turn }()
		return m.measure(wanted)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (m *meter) measure(wanted [][]byte) ([]usage, error) {
	if m.closed {
		return nil, raft.ErrNotLeader
	}
	store := m.replica.Store()
	m.track(wanted)
	if !store.SizesObserved() {
		clear(m.counters) // a snapshot has replaced the state; the caller's retry counts again
		return nil, raft.ErrNotLeader
	}
	result := make([]usage, len(wanted))
	compacted, rev := store.Compacted(), store.Rev()
	for i, prefix := range wanted {
		c := m.counters[string(prefix)]
		c.asked = time.Now()
		if compacted > c.since {
			// Assume that the prefix's history is spread evenly over the revisions.
			c.history.Add(-int64(float64(c.history.Load()) * float64(compacted-c.since) / float64(rev-c.since)))
			c.since = compacted
		}
		result[i] = usage{Keys: c.keys.Load(), Bytes: c.bytes.Load(), History: c.history.Load()}
	}
	return result, nil
}

// track starts counting the prefixes that have no counter. Apply does not wait for the scan.
func (m *meter) track(wanted [][]byte) {
	first, added := len(m.counters) == 0, make(map[string]*counter)
	for _, prefix := range wanted {
		if m.counters[string(prefix)] == nil {
			added[string(prefix)] = new(counter)
		}
	}
	if len(added) == 0 {
		return
	}
	maps.Copy(m.counters, added)
	store, index := m.replica.Store(), keys.NewPrefixes(m.counters)
	var view *mvcc.View
	m.replica.Between(func() {
		view = store.View()
		if !first && !store.SizesObserved() {
			return // the older counters are wrong, which measure must notice
		}
		store.ObserveSizes(func(key []byte, count, length, history int64) {
			for c := range index.Of(key) {
				c.keys.Add(count)
				c.bytes.Add(length)
				c.history.Add(history)
			}
		})
	})
	defer view.Close()
	for prefix, c := range added {
		count, length := view.SizeOf(spanOf([]byte(prefix)))
		c.keys.Add(count)
		c.bytes.Add(length)
		c.since = view.Rev()
	}
}

// expire drops the idle counters. If none is left, it closes the meter and returns true.
func (m *meter) expire() bool {
	select {
	case m.turn <- struct{}{}:
		defer func() { <-m.turn }()
	default:
		return false
	}
	maps.DeleteFunc(m.counters, func(_ string, c *counter) bool { return time.Since(c.asked) > meterIdle })
	m.closed = len(m.counters) == 0
	if m.closed {
		m.replica.Store().ObserveSizes(nil)
	}
	return m.closed
}
