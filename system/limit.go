package system

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// PassLimit makes the oracle skip the revisions up to its stored limit. A cluster that returns to a disk snapshot
// continues at the snapshot's limit, so only a backup above that limit shows the rollback.
// See docs/design/restore.md#lost-backups.
func (c *Cluster) PassLimit(ctx context.Context) error {
	if err := c.confirmed(ctx); err != nil {
		return err
	}
	order := c.State().Order
	if !order.Begun {
		return nil
	}
	b, err := c.Newest(ctx)
	for err == nil && b.Newest <= order.Limit {
		count := int(min(order.Limit-b.Newest+1, maxStep))
		err = c.caller().Again(ctx, func(ctx context.Context, l Leader) error {
			b, err = c.askOracle(ctx, l, count, raft.Leading{})
			return err
		})
	}
	return err
}
