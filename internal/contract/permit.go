package contract

import "context"

// Permit repeats the permission check of a long call after each change of users or roles. One goroutine calls its
// methods. See docs/design/auth.md#long-calls.
type Permit interface {
	// Check returns nil if the caller may receive the data that the call has read so far. It waits if the data shows
	// that this node has missed a change.
	Check(ctx context.Context) error
	// CheckWaiter returns nil if the caller may stay in a lock's queue. Unlike Check, it tolerates a new password, so
	// that a rotation costs no position. It does not allow the call to send anything.
	CheckWaiter(ctx context.Context) error
	// Changed is readable when an idle call must be checked.
	Changed() <-chan struct{}
	// Close must be called when the call ends.
	Close()
}

// QueueAccess is what a long call does with a lock's queue.
type QueueAccess struct {
	// Prefix has the keys that the call reads.
	Prefix string
	// Entry is the key of a waiter's entry, and otherwise empty.
	Entry string
}
