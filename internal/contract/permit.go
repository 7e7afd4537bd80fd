package contract

import "context"

// Permit repeats the permission check of a long call after each change of users or roles. One goroutine calls its
// methods. See docs/design/auth.md#long-calls.
type Permit interface {
	// Check returns nil if the caller may receive the data that the call has read so far. It waits if the data shows
	// that this node has missed a change.
	Check(ctx context.Context) error
	// Changed is readable when an idle call must call Check.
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
