package api

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/auth"
)

// confirmationPause is the least time between two confirmations for one stream. Watches that are created
// meanwhile share the next.
const confirmationPause = 10 * time.Millisecond

// assumption lets a stream create further watches without waiting for a leader while auth is disabled. clientv3
// creates one watch at a time, so it would otherwise need a read barrier for each watch that it resumes.
type assumption struct {
	// users is the state, with auth disabled, under which the stream's watches were created.
	users *auth.State

	mu sync.Mutex
	// created counts the watches that were created on the assumption. A leader has confirmed users after the
	// creation of the first confirmed of them.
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

// confirm asks a leader whether auth is still disabled, until it has asked after the newest watch.
func (a *assumption) confirm(ctx context.Context, users Users) {
	for asked := uint64(0); ctx.Err() == nil; {
		a.mu.Lock()
		more := a.created > asked
		asked, a.confirming = a.created, more
		a.mu.Unlock()
		if !more {
			return
		}
		if proved, err := proveAuthDisabled(ctx, users, a.users); proved && err == nil {
			a.mu.Lock()
			a.confirmed = asked
			a.mu.Unlock()
		}
		select {
		case <-time.After(confirmationPause):
		case <-ctx.Done():
		}
	}
}

// unconfirmed reports whether a watch may have been created after auth was enabled.
func (a *assumption) unconfirmed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.confirmed < a.created
}

// assume reports whether a watch may be created at once, and if so has that confirmed in the background.
func (w *watchStream) assume(ctx context.Context) bool {
	a, gate := w.assumption, w.service.gate
	if a == nil || !gate.stillAssumes(ctx, a.users) {
		return false
	}
	if a.add() {
		w.judging.Go(func() { a.confirm(ctx, gate.users) })
	}
	return true
}

// checkAssumption ends the stream if auth was enabled and some of its watches may have been created after that.
// A node learns of the change no later than it gets the events that follow it. The client resumes its watches, which
// are then authorized.
func (w *watchStream) checkAssumption(ctx context.Context) error {
	if a := w.assumption; a != nil && a.unconfirmed() && !w.service.gate.stillAssumes(ctx, a.users) {
		return errAuthEnabled
	}
	return nil
}
