package shard

import (
	"fmt"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// authorized applies a user's command if its authorization precondition (Precondition) still holds.
func (r *dataRun) authorized(c raft.Command, want bool) (result any, rejected, failed error) {
	g, rest, err := r.d.scratch.preconditions.cut(c.Payload)
	if err != nil {
		return nil, nil, err
	}
	if len(rest) == 0 {
		return nil, nil, errBadPrecondition
	}
	if !needsAuthBarrier(Kind(rest[0])) {
		return nil, nil, fmt.Errorf("precondition of a command of kind %d: %w", rest[0], keys.ErrNewer)
	}
	if r.authBarrier.Closed && g.Epoch < r.authBarrier.Epoch {
		return nil, ErrOutdated, nil
	}
	for _, id := range g.Leases {
		if !r.d.leases.Within(id, g.Writable) {
			return nil, ErrForbidden, nil
		}
	}
	c.Kind, c.Payload = raft.Kind(rest[0]), rest[1:]
	return r.command(c, want)
}

// raise replaces the auth epoch barrier if the new one has a higher epoch.
func (r *dataRun) raise(payload []byte) error {
	f, err := decodeAuthBarrier(payload)
	if err != nil {
		return err
	}
	if f.Epoch <= r.authBarrier.Epoch {
		return nil
	}
	if err := r.batch.Set(authBarrierKey(r.d.prefix), encodeAuthBarrier(f), nil); err != nil {
		return fmt.Errorf("write auth epoch barrier: %w", err)
	}
	r.authBarrier = f
	return nil
}
