package keyspace

import (
	"context"
	"errors"
	"slices"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// The errors of the keyspace's own checks.
var (
	// ErrNoSpace rejects a write that would exceed the store's quota, or grow the store under a NOSPACE alarm.
	ErrNoSpace = errors.New("keyspace: the store has reached its quota")
	// ErrLeaseTTLTooLarge rejects a TTL above validate.MaxLeaseTTL.
	ErrLeaseTTLTooLarge = errors.New("keyspace: the lease's TTL is too large")
	// ErrTokensPending fails a call with a token that the node cannot verify yet. The token may be valid.
	ErrTokensPending = errors.New("keyspace: the node cannot verify tokens yet")
	// ErrStopping is the cause with which a server that shuts down cancels its calls.
	ErrStopping = errors.New("keyspace: the server is stopping")
)

// These lists classify errors. A test in api/apierr compares them with the codes that clients receive.
var (
	// unknownOutcome errors may follow a write that has applied, or will.
	unknownOutcome = []error{context.Canceled, context.DeadlineExceeded, raft.ErrTimeout, raft.ErrStopped}

	needsLogin = []error{auth.ErrUserEmpty, auth.ErrInvalidToken, auth.ErrOldRevision, router.ErrOutdated}
	overloaded = []error{budget.ErrExhausted, raft.ErrTooManyRequests}
	timedOut   = []error{raft.ErrTimeout, raft.ErrNotLeader, raft.ErrNotApplied, mvcc.ErrReplaced}
	rejected   = []error{
		mvcc.ErrKeyNotFound, mvcc.ErrLeaseNotFound, mvcc.ErrEmptyOp, lease.ErrNotFound, lease.ErrExists,
		ErrNoSpace, ErrInherited, router.ErrNoSpace, router.ErrSeveralShards, budget.ErrTooLarge, budget.ErrTooMuchWork, raft.ErrRequestTooLarge,
	}
)

func isAny(err error, targets []error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// Denied reports whether a call has failed for its caller's login or permissions.
func Denied(err error) bool {
	return isAny(err, needsLogin) || errors.Is(err, auth.ErrPermissionDenied) || errors.Is(err, auth.ErrNotAllReadable)
}

// Rejected reports whether a request on keys or leases was not applied, and would fail again if retried at once.
func Rejected(err error) bool {
	if err == nil || isAny(err, unknownOutcome) {
		return false
	}
	return isAny(err, rejected) || Denied(err) || errors.As(err, new(validate.InvalidError)) ||
		errors.As(err, new(*tenant.ExceededError)) || errors.As(err, new(*diskspace.ShortError))
}

// Overloaded reports whether a request was not applied because a budget or a queue was full.
func Overloaded(err error) bool { return isAny(err, overloaded) && !isAny(err, unknownOutcome) }

// Transient reports whether clients retry after an error: a timeout, an overload or an expired login.
func Transient(err error) bool {
	return isAny(err, timedOut) || Overloaded(err) || isAny(err, needsLogin)
}
