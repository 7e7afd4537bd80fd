package api

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/api/apierr"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// confirmationPause is the minimum time between a stream's checks with a leader that auth is still disabled.
	// One check covers all watches created during the pause.
	confirmationPause = 10 * time.Millisecond
	// confirmationRetryPause is the wait before asking again whether auth is disabled, if no leader has responded.
	confirmationRetryPause = time.Second
)

// assumption lets a stream create further watches without waiting for a leader while auth is disabled. clientv3
// creates one watch at a time, so it would otherwise need a read barrier for each watch that it resumes.
type assumption struct {
	// users is the state, with auth disabled, under which the stream's watches were created.
	users *auth.State

	mu sync.Mutex
	// created counts the watches created on the assumption that auth is disabled. confirmed counts those for which
	// a leader has since confirmed the assumption.
	created, confirmed uint64
	// confirming is set while confirm runs.
	confirming bool
}

// add counts a new unconfirmed watch. It returns true if no confirm goroutine is running, and the caller must then start one.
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

// unconfirmed reports whether any watch still awaits a leader's confirmation that auth was disabled at its creation.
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

// checkAssumption ends the stream if auth has been enabled while some of its watches are unconfirmed. The client then resumes
// them, with a permission check. No events leak, because a node knows of the change by the time it sees a later event.
func (w *watchStream) checkAssumption(ctx context.Context) error {
	if w.assumption != nil && w.assumption.unconfirmed() && !w.stillAssumes(ctx) {
		return apierr.ErrAuthEnabled
	}
	return nil
}
