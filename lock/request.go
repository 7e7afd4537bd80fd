package lock

import (
	"cmp"
	"fmt"
	"time"
)

// Limits of requests.
const (
	// MaxName is the longest lock name in bytes.
	MaxName = 1024
	// MaxNames is the largest number of locks in one request.
	MaxNames = 64
	// MaxClient is the longest client ID, holder name or request ID in bytes.
	MaxClient = 256
	// MaxMetadata is the longest metadata or force-release reason in bytes.
	MaxMetadata = 4096
	// MaxTTL is the longest TTL of a lock or session.
	MaxTTL = 10 * 365 * 24 * time.Hour
	// MaxDelay is the longest lock delay.
	MaxDelay = 24 * time.Hour
	// MaxMinimum is the longest minimum hold.
	MaxMinimum = 365 * 24 * time.Hour
	// MaxWait is the longest wait for a lock.
	MaxWait = 365 * 24 * time.Hour
	// MaxOf is the largest capacity of a semaphore.
	MaxOf = 1 << 20
	// MaxHolds is the largest reentrancy count. Each hold rewrites an entry that lists all of them.
	MaxHolds = 128
	// MaxWaiters is the largest number of blocking acquires at one node. A request counts once for each of
	// its locks, which also bounds the waiters' memory.
	// One connection can have 3/4 of them, and one user 7/8. With several shards, each shard has a small reserve beyond it.
	MaxWaiters = 32768

	// maxEntryBytes is the size of an entry's value beyond which it takes no further hold.
	maxEntryBytes = 64 << 10
)

// Request asks for a lock.
type Request struct {
	// Name is the lock's name.
	Name string
	// Client identifies one thread of work. Its requests for a lock are reentrant: they share one queue
	// entry until the last is released. If Client is empty, the request is a client of its own.
	Client string
	// HolderName is stored with a new queue entry, for display.
	HolderName string
	// ID makes the request idempotent within its client or session: a retry gets the same hold.
	ID string
	// Session is the lease that the lock is attached to. If it is 0, the lock gets a lease of its own with
	// TTL, which the service renews while the call waits.
	Session int64
	TTL     time.Duration
	// Wait is the longest wait. 0 makes the request a try-lock.
	Wait time.Duration
	// Mode is Exclusive, the default, or Shared. It stays empty to take Permits of a semaphore whose
	// capacity is Of.
	Mode        Mode
	Permits, Of int
	// Delay keeps the lock unavailable after its lease has ended without a release. It requires an
	// exclusive lock without a session.
	Delay time.Duration
	// Minimum keeps the lock unavailable for this long after the grant, however the holder ends.
	Minimum time.Duration
	// DeferMinimum only reserves Minimum. A retry without it starts the minimum.
	DeferMinimum bool
	// Metadata is stored with the queue entry.
	Metadata string
	// Moved, unless nil, is called when the request's queue position changes. The call waits for it.
	Moved func(name string, p Position)
	// KeepPosition keeps a waiter's entries for five seconds if the caller hangs up or gets a transient
	// error, so that a retry finds them. It requires ID, and Client or Session.
	KeepPosition bool
	// SkipRenewal grants a free lock without renewing Session, which it requires. The grant's Life is then zero.
	SkipRenewal bool
	// SoleLock fails the request with ErrSessionBusy if Session has another entry, or is on another shard than the lock.
	SoleLock bool
	// Candidate, unless nil, makes the request a candidacy in an election, with that value. See Service.stand.
	Candidate []byte
	// Standby marks a new queue entry as one whose wait is no fault. See queue.IsStandby.
	Standby bool
	// Waiting, unless nil, is called with the key of each queue entry that has to wait. The call waits for it.
	Waiting func(key string)
}

// kind returns an entry with the request's mode and permits.
func (r *Request) kind() *Entry {
	if r.Mode == "" && r.Of == 0 {
		return &Entry{Mode: Exclusive}
	}
	return &Entry{Mode: r.Mode, Permits: r.Permits, Of: r.Of}
}

// idempotent reports whether a retry finds the request's hold.
func (r *Request) idempotent() bool { return r.ID != "" && (r.Client != "" || r.Session != 0) }

// FieldError reports an invalid field of a request.
type FieldError struct{ Field, Reason string }

// Error names the field.
func (e *FieldError) Error() string { return fmt.Sprintf("lock: %s: %s", e.Field, e.Reason) }

// ErrNameCount is returned for a request with no lock or more than MaxNames.
var ErrNameCount error = &FieldError{"keys", fmt.Sprintf("must have 1 to %d names", MaxNames)}

func tooLong(field string, limit int) error {
	return &FieldError{field, fmt.Sprintf("must not be longer than %d bytes", limit)}
}

func beyondSession(field string, ttl time.Duration) error {
	return &FieldError{field, fmt.Sprintf("exceeds the session's TTL of %d ms; omit it or use a longer session", ttl.Milliseconds())}
}

func checkDuration(field string, d, limit time.Duration) error {
	if d < 0 || d > limit {
		return &FieldError{field, fmt.Sprintf("must not be negative or above %d", limit.Milliseconds())}
	}
	return nil
}

// check validates a request for the locks of names, which are sorted.
func (r *Request) check(names []string) error {
	if len(names) == 0 || len(names) > MaxNames {
		return ErrNameCount
	}
	for i, name := range names {
		if err := checkNames(name, r.Client); err != nil {
			return err
		}
		if i > 0 && name == names[i-1] {
			return &FieldError{"keys", "names a lock twice"}
		}
	}
	switch {
	case r.Session < 0:
		return &FieldError{"session_id", "is negative"}
	case r.Session == 0 && r.TTL <= 0:
		return &FieldError{"lease_time_ms", "must be above 0"}
	case r.Delay > 0 && (r.Session != 0 || r.Of > 0 || r.Mode == Shared):
		return &FieldError{"lock_delay_ms", "requires an exclusive lock without a session"}
	case r.SkipRenewal && r.Session == 0:
		return &FieldError{"skip_renewal", "requires session_id"}
	case r.KeepPosition && !r.idempotent():
		return &FieldError{"keep_position", "requires request_id, and client_id or session_id"}
	case r.DeferMinimum && (r.Minimum == 0 || !r.idempotent()):
		return &FieldError{"defer_minimum", "requires hold_at_least_ms, request_id, and client_id or session_id"}
	case len(r.ID) > MaxClient:
		return tooLong("request_id", MaxClient)
	case len(r.HolderName) > MaxClient:
		return tooLong("holder_name", MaxClient)
	case len(r.Metadata) > MaxMetadata:
		return tooLong("metadata", MaxMetadata)
	}
	return cmp.Or(
		checkDuration("lease_time_ms", r.TTL, MaxTTL), checkDuration("block_time_ms", r.Wait, MaxWait),
		checkDuration("lock_delay_ms", r.Delay, MaxDelay), checkDuration("hold_at_least_ms", r.Minimum, MaxMinimum), r.checkMode(),
		r.checkSessionUse(names),
	)
}

// checkSessionUse validates the fields that reserve the session for one lock.
func (r *Request) checkSessionUse(names []string) error {
	switch {
	case r.SoleLock && (r.Session == 0 || r.ID == ""):
		return &FieldError{"sole_lock", "requires session_id and request_id"}
	case r.SoleLock && (len(names) > 1 || r.Minimum > 0 || r.Candidate != nil):
		return &FieldError{"sole_lock", "cannot be combined with several keys, hold_at_least_ms or candidate_value"}
	case r.Candidate == nil:
		return nil
	case r.Session == 0 || len(names) > 1:
		return &FieldError{"candidate_value", "requires session_id and a single lock"}
	case r.Client != "" || r.kind().Sharable() || r.Metadata != "" || r.Minimum > 0:
		return &FieldError{"candidate_value", "cannot be combined with client_id, a shared mode, permits, metadata or hold_at_least_ms"}
	default:
		return nil
	}
}

func (r *Request) checkMode() error {
	switch {
	case r.Of < 0 || r.Of > MaxOf:
		return &FieldError{"of", fmt.Sprintf("must be from 1 to %d", MaxOf)}
	case r.Of == 0 && r.Permits != 0:
		return &FieldError{"permits", "requires the semaphore's capacity (of)"}
	case r.Of > 0 && (r.Permits < 1 || r.Permits > r.Of):
		return &FieldError{"permits", "must be from 1 to the semaphore's capacity (of)"}
	case r.Of > 0 && r.Mode != "":
		return &FieldError{"mode", "must be omitted for a semaphore"}
	case r.Mode != "" && r.Mode != Exclusive && r.Mode != Shared:
		return &FieldError{"mode", "is neither exclusive nor shared"}
	default:
		return nil
	}
}

// checkNames validates the lock name and the client ID.
func checkNames(name, client string) error {
	switch {
	case name == "":
		return &FieldError{"lock_key", "is empty"}
	case len(name) > MaxName:
		return tooLong("lock_key", MaxName)
	case len(client) > MaxClient:
		return tooLong("client_id", MaxClient)
	default:
		return nil
	}
}

// seconds is a time to live as leases have it, never shorter than was asked.
func seconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }

func checkToken(name, client string, token int64) error {
	if token <= 0 {
		return &FieldError{"fencing_token", "must be above 0"}
	}
	return checkNames(name, client)
}
