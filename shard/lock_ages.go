package shard

import (
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/commit"
)

// lockAges knows since when transactions over several shards hold keys on this replica, for
// operators alone. A replica that is loaded counts from then.
type lockAges struct {
	mu sync.Mutex
	// since is protected by mu.
	since map[commit.ID]time.Time
}

// loaded begins anew with the transactions of a table.
func (a *lockAges) loaded(t *commit.Table) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since = make(map[commit.ID]time.Time)
	for id := range t.AllHeld() {
		a.since[id] = time.Now()
	}
}

// published takes over what a run of commands has changed: began are the transactions that have
// held keys from some command of it on, and over those that hold none any more.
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

// oldest returns for how long a transaction has held keys, 0 if none does.
func (a *lockAges) oldest() (age time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, since := range a.since {
		age = max(age, time.Since(since))
	}
	return age
}

// Unsettled is what transactions over several shards have still to do on a replica.
type Unsettled struct {
	// Holds is the number of transactions that hold keys, and Oldest for how long this replica
	// has known of the oldest.
	Holds  int
	Oldest time.Duration
	// Unfinished is the number of those that the shard has committed, as their home, and that
	// another one has perhaps still to finish.
	Unfinished int
}

// Unsettled returns what transactions have still to do.
func (d *Data) Unsettled() Unsettled {
	return Unsettled{
		Holds: d.store.Stats().Holds, Oldest: d.lockAges.oldest(), Unfinished: len(d.transactions.AllCommitted()),
	}
}
