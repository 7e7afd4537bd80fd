package api

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/router"
)

const (
	// minRenewalGroup is the fewest renewals worth grouping. A smaller group saves less than its retries cost if it fails.
	minRenewalGroup = 4
	// maxRenewingTogether is the timeout after which a group's renewals are retried one by one. Single renewals
	// can be faster, because only a group's read barrier waits for the shard's whole backlog of writes.
	maxRenewingTogether = 50 * time.Millisecond
)

// renew gives each call of a group of renewals its response, or declines it. It ignores errors, because renewals are
// idempotent and the single calls will report them.
func (g *callGroup) renew(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxRenewingTogether)
	defer cancel()
	ids := make([]int64, len(g.calls))
	for i, c := range g.calls {
		ids[i] = c.call.Request.GetRenewSession().GetSessionId()
	}
	renewed := g.peer.locks.locks.PrepareRenewals()
	for i, ttl := range g.peer.kv.keyspace.LeaseRenewBatch(ctx, ids) {
		if ttl > 0 {
			g.calls[i].write.Result, _ = sessionMessage(renewed(ids[i], ttl), nil)
		}
	}
	g.batch().Fail(router.DeclinedError("renewal"))
}
