package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/member/repair"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
)

// watchRepairs does a running node's part of --auto-repair until ctx ends.
func (n *Node) watchRepairs(ctx context.Context) error {
	if n.repairs == nil {
		return nil
	}
	n.followers.Go(func() {
		sometimes, last := &rate.Sometimes{}, ""
		for timing.Sleep(ctx, n.electionTimeout) {
			err := n.finishRepairs()
			if err == nil || ctx.Err() != nil {
				continue
			}
			if err.Error() != last {
				sometimes, last = &rate.Sometimes{Interval: 10 * time.Minute}, err.Error()
			}
			sometimes.Do(func() { n.log.Warn("a repair is waiting", slog.String("reason", last)) })
		}
	})
	return n.repairs.SetOwner(datadir.Owner{Instance: n.dir.Identity().Instance, Cluster: n.cluster.ClusterID(), Member: n.cluster.MemberID()})
}

// finishRepairs deletes the damaged data of the members that this node has replaced.
func (n *Node) finishRepairs() (errs error) {
	for _, d := range n.repairs.Aside() {
		if err := n.finishRepair(d); err != nil {
			errs = errors.Join(errs, fmt.Errorf("keeping %s: %w", n.repairs.PathOf(d), err))
		}
	}
	return errs
}

func (n *Node) finishRepair(d datadir.Damage) error {
	if !n.repairs.Holds(d) {
		return n.repairs.Discard(d)
	}
	if err := repair.CheckSurplus(n.cluster.State(), d.Owner); err != nil {
		return err
	}
	if err := n.member.CheckJoined(); err != nil {
		return err
	}
	if err := n.repairs.Discard(d); err != nil {
		return err
	}
	n.log.Info("the repair is complete", slog.String("deleted", n.repairs.PathOf(d)))
	return nil
}
