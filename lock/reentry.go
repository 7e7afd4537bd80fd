package lock

import (
	"context"
	"errors"
)

// A grant names the lock's own lease as its session, and the client may pass that to a reentrant request.
// The entry then has the client's key instead of the session's. To spare other sessions a read, the request
// looks for that entry only once it is blocked. Shared and semaphore requests need not be blocked, so they
// always get the session's key.

// errOwnEntry tells a waiter on a session that its client also has an entry with a lease of its own.
var errOwnEntry = errors.New("the client has another entry in the queue")

// ownKey returns the key of the entry that the request might reenter through its lease, or "".
func (t *ticket) ownKey() string {
	if t.r.Session == 0 || t.r.Client == "" || t.r.kind().Sharable() {
		return ""
	}
	return clientKey(t.prefix, t.r.Client)
}

// reenters reports whether e, which may be nil, is the client's entry on the request's session.
func (t *ticket) reenters(e *Standing) bool {
	return e != nil && e.Own && e.Lease == t.r.Session && e.Key == t.ownKey()
}

// take enqueues the ticket and returns its grant.
func (t *ticket) take(ctx context.Context) (*Grant, error) {
	if err := t.enqueue(ctx); err != nil {
		return nil, err
	}
	g, err := t.await(ctx, t.ownKey())
	if !errors.Is(err, errOwnEntry) {
		return g, err
	}
	own, _, err := t.s.load(ctx, t.ownKey())
	if err != nil {
		return nil, err
	}
	if t.reenters(own) {
		if err := t.s.depart(ctx, t.key, t.withdraw); err != nil {
			return nil, err
		}
		*t = *t.newTicket(t.name)
		t.key, t.found = own.Key, own
		if err := t.enqueue(ctx); err != nil {
			return nil, err
		}
	}
	return t.await(ctx, "")
}
