package keyspace

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/auth"
)

// authPollsPerElection is how often per election timeout the authFollower looks for a change on behalf of idle calls.
const authPollsPerElection = 10

// authFollower fetches each new auth state once for all access checks of a node, so that the cost of a change does not
// grow with their number.
type authFollower struct {
	users Auth
	// current is never nil.
	current atomic.Pointer[followedState]
	// wake asks run to fetch a state now.
	wake chan struct{}

	mu sync.Mutex
	// subscribers get a signal for each new state; protected by mu.
	subscribers map[chan struct{}]struct{}
}

// followedState is an auth state, and a channel that is closed when there is a newer one.
type followedState struct {
	users    *auth.State
	replaced chan struct{}
}

func newAuthFollower(users Auth) *authFollower {
	f := &authFollower{users: users, wake: make(chan struct{}, 1), subscribers: make(map[chan struct{}]struct{})}
	f.current.Store(&followedState{users: auth.New(), replaced: make(chan struct{})})
	return f
}

// run follows the auth state until ctx ends.
func (f *authFollower) run(ctx context.Context, election time.Duration) {
	ticker := time.NewTicker(election / authPollsPerElection)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-f.wake:
		case <-ctx.Done():
			return
		}
		f.advance(ctx)
	}
}

// advance publishes a state of the node's known epoch, unless it has done so. After a failure, the next tick retries.
func (f *authFollower) advance(ctx context.Context) {
	known := f.users.KnownAuthEpoch()
	if known <= f.current.Load().users.Epoch {
		return
	}
	users, err := f.users.Users(ctx)
	if err == nil && users.Epoch < known {
		users, err = f.users.ConfirmUsers(ctx)
	}
	// After a return to disk snapshots, a barrier can be above every auth state. The same state must not wake the access checks again.
	if err == nil && users.Epoch > f.current.Load().users.Epoch {
		f.publish(users)
	}
}

func (f *authFollower) publish(users *auth.State) {
	old := f.current.Swap(&followedState{users: users, replaced: make(chan struct{})})
	close(old.replaced)
	f.mu.Lock()
	defer f.mu.Unlock()
	for changed := range f.subscribers {
		signal(changed)
	}
}

// await returns a state of at least an epoch. It waits for as long as the node cannot catch up.
func (f *authFollower) await(ctx context.Context, epoch uint64) (*auth.State, error) {
	for {
		current := f.current.Load()
		if current.users.Epoch >= epoch {
			return current.users, nil
		}
		signal(f.wake)
		select {
		case <-current.replaced:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// subscribe returns a channel that gets a signal for each new state. It has one at first if auth is enabled, because
// the subscriber may have been authorized by an older state.
func (f *authFollower) subscribe() chan struct{} {
	changed := make(chan struct{}, 1)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.subscribers[changed] = struct{}{}
	if f.current.Load().users.Enabled {
		signal(changed)
	}
	return changed
}

func (f *authFollower) unsubscribe(changed chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.subscribers, changed)
}

// signal makes a channel with a buffer of one readable.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
