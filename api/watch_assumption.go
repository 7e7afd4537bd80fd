package api

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// confirmationPause is the least time between two confirmations for one stream. Watches that are created
	// meanwhile share the next.
	confirmationPause = 10 * time.Millisecond
	// confirmationRetryPause replaces confirmationPause if no leader has responded.
	confirmationRetryPause = time.Second
)

// assumption lets a stream create further watches without waiting for a leader while auth is disabled. clientv3
// creates one watch at a time, so it would otherwise need a read barrier for each watch that it resumes.
type assumption struct {
	// users is the state, with auth disabled, under which the stream's watches were created.
	users *auth.State

	mu sync.Mutex
	// created counts the watches created under the assumption. confirmed counts those after whose creation a leader has
	// confirmed that auth is still disabled.
	created, confirmed uint64
	// confirming is set while confirm runs.
	confirming bool
}

// add counts a watch, and reports whether the caller must start confirm.
func (a *assumption) add() (start bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.created++
	start, a.confirming = !a.confirming, true
	return start
}

// confirm asks a leader whether auth is still disabled, until all watches are confirmed or the auth epoch has changed.
func (a *assumption) confirm(ctx context.Context, users contract.Users) {
	for ctx.Err() == nil {
		a.mu.Lock()
		created, more := a.created, a.confirmed < a.created
		a.confirming = more
		a.mu.Unlock()
		if !more {
			return
		}
		pause := confirmationRetryPause
		switch confirmed, err := users.ProveAuthDisabled(ctx, a.users); {
		case errors.Is(err, router.ErrOutdated):
			return // a retry cannot succeed, because auth epochs only grow
		case confirmed && err == nil:
			a.mu.Lock()
			a.confirmed, pause = created, confirmationPause
			a.mu.Unlock()
		}
		timing.Sleep(ctx, pause)
	}
}

// unconfirmed reports whether a watch may have been created after auth was enabled.
func (a *assumption) unconfirmed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.confirmed < a.created
}

// stillAssumes reports whether the stream assumes that auth is disabled, and this node knows of no change.
func (w *watchStream) stillAssumes(ctx context.Context) bool {
	return w.assumption != nil && w.service.gate.stillAssumes(ctx, w.assumption.users)
}

// createAssuming creates a watch on the assumption that auth is disabled, and confirms that in the background.
func (w *watchStream) createAssuming(ctx context.Context, r *pb.WatchCreateRequest) error {
	if a := w.assumption; a.add() {
		w.authorizing.Go(func() { a.confirm(ctx, w.service.gate.users) })
	}
	return w.create(r)
}

// checkAssumption ends the stream if auth was enabled and some of its watches may have been created after that.
// A node learns of the change no later than it gets the events that follow it. The client resumes its watches, which
// are then authorized.
func (w *watchStream) checkAssumption(ctx context.Context) error {
	if w.assumption != nil && w.assumption.unconfirmed() && !w.stillAssumes(ctx) {
		return errAuthEnabled
	}
	return nil
}
