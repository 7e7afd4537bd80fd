package latchkeyv1

// These reasons tell some FailedPrecondition errors apart. Each is in a google.rpc.ErrorInfo detail.
const (
	// ReasonSessionNotFound means that the session has expired or was closed.
	ReasonSessionNotFound = "SESSION_NOT_FOUND"
	// ReasonSessionBusy means that a request with sole_lock needs another session.
	ReasonSessionBusy = "SESSION_BUSY"
	// ReasonEntryLost means that a waiter's queue entry was deleted.
	ReasonEntryLost = "ENTRY_LOST"
)
