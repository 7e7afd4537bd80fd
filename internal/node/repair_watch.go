package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/member/repair"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
)

var errAskedInVain = errors.New("no member has admitted its repair; restart it to retry")

// watchRepairs does a running node's part of --auto-repair until ctx ends.
func (n *Node) watchRepairs(ctx context.Context, o *Options) error {
	if n.repairs == nil {
		return nil
	}
	n.followers.Go(func() {
		sometimes, last := &rate.Sometimes{}, ""
		for pause := n.electionTimeout; timing.Sleep(ctx, pause); {
			began := time.Now()
			err := errors.Join(n.stopIfOutvoted(ctx, o), n.finishRepairs(ctx))
			pause = max(n.electionTimeout, time.Since(began)) // a comparison reads all data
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

// stopIfOutvoted stops a node that a CORRUPT alarm names, if the other replicas agree and can do without it.
func (n *Node) stopIfOutvoted(ctx context.Context, o *Options) error {
	if !n.singledOut() {
		return nil
	}
	if n.lateRepair != nil {
		return errAskedInVain
	}
	dispensable := func() error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout(o.Config))
		defer cancel()
		return n.member.CheckDispensable(ctx)
	}
	if err := errors.Join(n.checkRepairable(o), dispensable()); err != nil {
		return err
	}
	if err := n.verifier.checkUnanimous(ctx, n.verifier.self); err != nil {
		return err
	}
	if err := dispensable(); err != nil { // the comparison may have taken minutes
		return err
	}
	n.fail(errOutvoted)
	return nil
}

// finishRepairs disarms the alarms of the members that this node has replaced, and deletes their data.
func (n *Node) finishRepairs(ctx context.Context) (errs error) {
	for _, d := range n.repairs.Aside() {
		if err := n.finishRepair(ctx, d); err != nil {
			errs = errors.Join(errs, fmt.Errorf("keeping %s: %w", n.repairs.PathOf(d), err))
		}
	}
	return errs
}

func (n *Node) finishRepair(ctx context.Context, d datadir.Damage) error {
	alarmed := n.alarmed(d.Owner.Member)
	if !alarmed && !n.repairs.Holds(d) {
		return n.repairs.Discard(d)
	}
	if err := repair.CheckSurplus(n.cluster.State(), d.Owner); err != nil {
		return err
	}
	if err := n.member.CheckJoined(); err != nil {
		return err
	}
	if alarmed {
		if err := n.verifier.checkUnanimous(ctx, d.Owner.Member); err != nil {
			return err
		}
		if _, err := n.cluster.ClearAlarm(ctx, d.Owner.Member, pb.AlarmType_CORRUPT); err != nil {
			return fmt.Errorf("disarm the CORRUPT alarm: %w", err)
		}
	}
	if err := n.repairs.Discard(d); err != nil {
		return err
	}
	n.log.Info("the repair is complete", slog.String("deleted", n.repairs.PathOf(d)), slog.Bool("disarmed_alarm", alarmed))
	return nil
}
