package router

import (
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

const (
	// attachedPeriod is how long a lease counts as registered at least. It counts for at most twice as long.
	attachedPeriod = 15 * time.Second
	// maxAttached ends a period early.
	maxAttached = 1 << 14
)

// attachedLeases are other shards' leases that this gateway has recently attached on a remote shard, so that they are
// probably registered there. A wrong guess costs a round trip, because the leader declines the write. The zero value is ready.
type attachedLeases struct {
	// mu protects the fields below. current has the leases of the period that began at since, and previous those of the one before.
	mu                sync.Mutex
	current, previous map[int64]bool
	since             time.Time
}

// cover reports whether a request is of a type that batches take, and needs no registration.
func (a *attachedLeases) cover(d *shard.Descriptor, request proto.Message) bool {
	return d.Batchable(request, func(id int64) bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.advanceLocked()
		return a.current[id] || a.previous[id]
	})
}

// note remembers the leases of a write that has succeeded, and forgets those of one that was declined or not applied.
// The write's next attempt then travels alone, which is the only way to learn that a lease does not exist.
func (a *attachedLeases) note(d *shard.Descriptor, request proto.Message, err error) {
	if err != nil && !errors.Is(err, raft.ErrWouldWait) && !errors.Is(err, raft.ErrNotApplied) {
		return
	}
	d.EachForeignLease(request, func(id int64) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.advanceLocked()
		if err == nil {
			a.current[id] = true
		} else {
			delete(a.current, id)
			delete(a.previous, id)
		}
	})
}

func (a *attachedLeases) advanceLocked() {
	age := time.Since(a.since)
	if age < attachedPeriod && len(a.current) < maxAttached {
		return
	}
	a.previous, a.current, a.since = a.current, make(map[int64]bool), time.Now()
	if age >= 2*attachedPeriod {
		a.previous = nil
	}
}
