package client

import (
	"errors"
	"fmt"

	"github.com/latchkey-db/latchkey/internal/client/onecluster"
)

// Reasons for the end of a session or a grant, as returned by Grant.Lost and context.Cause.
var (
	// ErrExpired means that the lease has expired, or may have because no renewal succeeded in time. It also ends a
	// grant whose key the client was not allowed to read for a whole TTL.
	ErrExpired = errors.New("client: the lease may have expired")
	// ErrTaken means that the queue entry was deleted, for example by a force-release.
	ErrTaken = errors.New("client: the lock was force-released or its key was deleted")
	// ErrHoldLimit means that the time of HoldAtMost has passed.
	ErrHoldLimit = errors.New("client: the lock was held for its maximum time")
	// ErrReleased means that the holder called Release.
	ErrReleased = errors.New("client: the lock was released")
	// ErrClosed means that the session or its client was closed.
	ErrClosed = errors.New("client: the client or session was closed")
)

// Errors returned by calls. Match them with errors.Is.
var (
	// ErrNotAcquired is returned by TryAcquire if the caller would have to wait.
	ErrNotAcquired = errors.New("client: the lock is not free")
	// ErrUnavailable is returned by a Client's Do, TryDo, Acquire and TryAcquire if their deadline passes although the lock
	// is not known to be busy. The error also matches the context's cause.
	ErrUnavailable = errors.New("client: the cluster did not serve the request in time")
	// ErrDifferentClusters is returned instead of a session or a grant while the endpoints belong to several clusters.
	ErrDifferentClusters = onecluster.ErrConflict
	// ErrNoLeader is returned by Leader if the election has no candidate.
	ErrNoLeader = errors.New("client: the election has no leader")
	// ErrOption is returned for an invalid lock name, TTL or option.
	ErrOption = errors.New("client: invalid option")
)

var errEmptyName = fmt.Errorf("%w: the lock name is empty", ErrOption)
