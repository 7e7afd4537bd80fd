package lock

import "errors"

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
