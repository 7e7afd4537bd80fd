package client

import (
	"cmp"
	"context"

	"github.com/latchkey-db/latchkey/internal/client/callstream"
)

// scope bounds an acquire, which ends with its caller's context or with its session. A context that joins the two
// is expensive, and an acquire with a prompt response does without one. Only the caller's goroutine may use a scope.
//
// cause and await do not read the clock, so they notice an expiry up to checkInterval after a suspend.
type scope struct {
	s *Session
	// caller does not end with the session, so nothing may block on it alone.
	caller context.Context //nolint:containedctx // a scope lasts for one call
	// joined and cancel are nil until context is called.
	joined context.Context //nolint:containedctx // a scope lasts for one call
	cancel context.CancelFunc
}

// context returns a context that ends with the scope.
func (sc *scope) context() context.Context {
	if sc.joined == nil {
		sc.joined, sc.cancel = bounded(sc.caller, &sc.s.acquiring)
	}
	return sc.joined
}

// cause returns why the caller's context or the session has ended, or nil.
func (sc *scope) cause() error {
	return cmp.Or(context.Cause(sc.caller), context.Cause(sc.s.acquiring.Context))
}

// await is call.Await within the scope.
func (sc *scope) await(call *callstream.Call) (finished bool) {
	return call.AwaitUntil(sc.caller, sc.s.acquiring.Context.Done())
}

// close cancels the context, if there is one.
func (sc *scope) close() {
	if sc.cancel != nil {
		sc.cancel()
	}
}
