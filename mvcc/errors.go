package mvcc

import "errors"

// Rejections. A rejected command changes no key, and every replica rejects it with the same error. Reads can also
// return ErrCompacted and ErrFutureRev.
var (
	// ErrCompacted is returned when a read or a compaction asks for a revision
	// whose history is gone.
	ErrCompacted = errors.New("mvcc: required revision has been compacted")
	// ErrFutureRev is returned when a read or a compaction asks for a revision
	// that the store has not reached.
	ErrFutureRev = errors.New("mvcc: required revision is a future revision")
	// ErrKeyNotFound is returned when a put sets IgnoreValue or IgnoreLease for a key that does not exist.
	ErrKeyNotFound = errors.New("mvcc: key not found")
	// ErrLeaseNotFound is returned when a put names a lease that does not exist.
	ErrLeaseNotFound = errors.New("mvcc: lease not found")
	// ErrEmptyOp is returned when an operation in the chosen branch of a transaction has no request.
	ErrEmptyOp = errors.New("mvcc: empty operation in transaction")
	// ErrHeld is returned for a compaction or hash at a revision if an unresolved cross-shard transaction may still
	// commit at or below that revision.
	ErrHeld = errors.New("mvcc: keys are locked by an unresolved transaction")
)

// ErrReplaced is returned by reads of a View that was opened before a snapshot replaced the store's
// content. Retry with a new View.
var ErrReplaced = errors.New("mvcc: store was replaced under the view")

// ErrCorrupt is returned when stored data is malformed or inconsistent.
var ErrCorrupt = errors.New("mvcc: corrupt data")

// Rejected reports whether err is one of the deterministic rejections. Any other error from a Writer is a storage
// failure: the caller must discard the Writer and stop the replica.
func Rejected(err error) bool {
	return errors.Is(err, ErrCompacted) || errors.Is(err, ErrFutureRev) || errors.Is(err, ErrKeyNotFound) ||
		errors.Is(err, ErrLeaseNotFound) || errors.Is(err, ErrEmptyOp) || errors.Is(err, ErrHeld)
}
