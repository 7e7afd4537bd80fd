package endurance

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const holderTTL = 10 * time.Second

// holders contend for locks through the Go client. No two may believe at once that they hold a lock, and its tokens must grow.
type holders struct {
	report  *faults.Report
	clients []*client.Client
	grants  atomic.Int64
}

// contested is the state of one lock.
type contested struct {
	name string

	mu sync.Mutex
	// last is the latest valid grant, and released says that its holder has begun to release it.
	last     *client.Grant
	released bool
}

// Run acquires and releases the locks until ctx ends.
func (w *holders) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, letter := range "bhnu" {
		lock := &contested{name: string(letter) + "/held"}
		for _, c := range w.clients {
			wg.Go(func() {
				for timing.Sleep(ctx, 100*time.Millisecond) {
					w.useSession(ctx, c, lock)
				}
			})
		}
	}
	wg.Wait()
}

// useSession returns at the first error, which a fault can cause.
func (w *holders) useSession(ctx context.Context, c *client.Client, lock *contested) {
	session, err := c.Open(ctx, holderTTL)
	if err != nil {
		return
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), holderTTL)
		defer cancel()
		_ = session.Close(closing) // otherwise the lease expires
	}()
	for i := 1; ; i++ {
		grant, err := session.Acquire(ctx, lock.name)
		if err != nil {
			return
		}
		w.enter(lock, grant)
		hold := 10 * time.Millisecond
		if i%50 == 0 {
			hold = holderTTL / 2 // long enough to meet a fault
		}
		timing.Sleep(ctx, hold)
		lock.mu.Lock()
		lock.released = lock.released || lock.last == grant
		lock.mu.Unlock()
		if grant.Release(ctx) != nil {
			return
		}
	}
}

func (w *holders) enter(lock *contested, grant *client.Grant) {
	lock.mu.Lock()
	defer lock.mu.Unlock()
	// If the new grant is valid after this check, it was valid during it.
	occupied := lock.last != nil && !lock.released && lock.last.Lost() == nil
	if grant.Lost() != nil {
		return
	}
	if occupied || lock.last != nil && grant.Token() <= lock.last.Token() {
		w.report.Violation("%s was granted with token %d after token %d (still held: %t)", lock.name, grant.Token(), lock.last.Token(), occupied)
	}
	lock.last, lock.released = grant, false
	w.grants.Add(1)
}

// Check requires that there were grants.
func (w *holders) Check(context.Context) {
	if w.grants.Load() == 0 {
		w.report.Violation("no lock was granted; the test did not reach its precondition")
	}
}
