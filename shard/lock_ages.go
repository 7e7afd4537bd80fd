package shard

import (
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/shard/commit"
)

// lockAges tracks when each prepared transaction took its key locks on this replica. It is only for monitoring. Ages
// restart when the state is loaded.
type lockAges struct {
	mu sync.Mutex
	// since is protected by mu.
	since map[commit.ID]time.Time
}

// loaded restarts the tracking with a table's prepared transactions.
func (a *lockAges) loaded(t *commit.Table) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since = make(map[commit.ID]time.Time)
	for id := range t.AllHeld() {
		a.since[id] = time.Now()
	}
}

// published records the transactions that a run has prepared and resolved.
func (a *lockAges) published(prepared, resolved []commit.ID) {
	if len(prepared)+len(resolved) == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range prepared {
		a.since[id] = time.Now()
	}
	for _, id := range resolved {
		delete(a.since, id)
	}
}

// oldest returns the age of the oldest key lock, or 0 if there is none.
func (a *lockAges) oldest() (age time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, since := range a.since {
		age = max(age, time.Since(since))
	}
	return age
}

// Unresolved describes a replica's unresolved cross-shard transactions.
type Unresolved struct {
	// KeyLocks counts the transactions with key locks. Oldest is how long this replica has known the oldest of them.
	KeyLocks int
	Oldest   time.Duration
	// Unfinished counts the transactions that this shard has committed as their primary, and that another participant may
	// have yet to apply.
	Unfinished int
}

// Unresolved returns statistics on the unresolved cross-shard transactions.
func (d *Data) Unresolved() Unresolved {
	return Unresolved{
		KeyLocks: d.store.Stats().KeyLocks, Oldest: d.lockAges.oldest(), Unfinished: len(d.transactions.AllCommitted()),
	}
}
