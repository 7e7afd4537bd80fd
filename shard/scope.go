package shard

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Scope is the part of a shard's state that a renewal depends on. A read with a scope may be stale outside it, so its
// barrier need not wait for unrelated commands. A nil Scope is the whole shard. See docs/design/renewals.md.
//
// Every scope includes the shard's descriptor, reshard phase and auth epoch barrier.
type Scope struct {
	// Lease, if not 0, adds the existence and the TTL of a lease.
	Lease int64
	// Key, if not empty, adds a key that is attached to Lease.
	Key []byte
	// Restricted adds the attachment of keys outside Writable to Lease.
	Restricted bool
	Writable   keys.Set
}

// AuthEpoch is the epoch of the users and roles against which a request was authorized. It accompanies the requests
// that a leader serves without a log entry; a write has the epoch in its Precondition.
type AuthEpoch uint64

// NoLease is the lease ID of a key without a lease. No lease has it.
const NoLease int64 = 0

// hedgeDelay is how long an ordinary barrier runs alone. It is the cheaper one, because it decodes no entries.
const hedgeDelay = 25 * time.Millisecond

// Hedge runs an ordinary barrier and, if that is slow, a scoped one too. It returns nil as soon as one succeeds,
// and otherwise the ordinary barrier's error.
func Hedge(ctx context.Context, ordinary, scoped func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	passed := make(chan bool, 1)
	timer := time.AfterFunc(hedgeDelay, func() {
		err := scoped(ctx)
		if err == nil {
			cancel()
		}
		passed <- err == nil
	})
	err := ordinary(ctx)
	cancel()
	if !timer.Stop() && <-passed {
		return nil
	}
	return err
}
