package shard

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

// Ahead is a renewal that nothing proves yet: it counts if the mark is passed.
type Ahead struct {
	// TTL is the lease's, in seconds; 0 says that nothing was renewed.
	TTL int64
	raft.Mark
}

// RenewAheadAt gives a lease its full TTL from the moment of the call, if nothing has to be logged for that or
// waited for, and this node leads the shard when the mark is passed. Errors are those of RenewAt.
func (d *Data) RenewAheadAt(_ context.Context, epoch contract.AuthEpoch, id int64) (a Ahead, err error) {
	if _, ok := d.delayLease(id); ok || d.paused() {
		return a, nil
	}
	n, err := d.renewClock(epoch, id)
	if err != nil {
		return a, err
	}
	rec, ok := d.leases.Get(id)
	if !ok || rec.Ending || n.Status != lease.Live {
		return a, nil
	}
	// The mark is behind the renewal: whoever leads next had not begun then.
	if a.Mark, ok = d.replica.Mark(n.term); !ok {
		return a, raft.ErrNotLeader
	}
	a.TTL = rec.TTL
	d.observer.LeaseRenewed()
	return a, nil
}
