package api

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-db/latchkey/api/apierr"
)

// clientv3's keepalive stream always requires a leader. Lease clocks run without the system shard, so for this
// stream the leader of any data shard counts too.

// leaderChecks is how often a keepalive stream checks for a leader in one election timeout.
const leaderChecks = 2

// awaitLeaderLoss returns the error that ends a stream which requires a leader.
//
// A node without a system leader may be on the small side of a partition. It therefore sends the client elsewhere as soon
// as a renewal stalls. It reports a timeout then, because "no leader" would close the channels of healthy leases.
func (k *keepAlive) awaitLeaderLoss(ctx context.Context) error {
	const maxMissed = noLeaderTimeouts * leaderChecks
	s := k.service
	ticker := time.NewTicker(s.election / leaderChecks)
	defer ticker.Stop()
	// missed counts the checks without a system leader. It starts at the limit, so that a new stream gets no grace period.
	for missed := maxMissed; ; missed++ {
		switch {
		case s.cluster.Leader() != 0:
			missed = 0
		case missed < maxMissed:
		case !s.routes.KnowsDataLeader():
			return apierr.ErrNoLeader
		case missed > maxMissed && k.queue.stalled():
			// Using > rather than >= skips this case at a new stream's first check, so the stream lasts at least two ticks.
			return rpctypes.ErrGRPCTimeout
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return apierr.EndOf(ctx)
		}
	}
}
