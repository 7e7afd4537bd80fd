package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/backup/schedule"
	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/node/config"
)

// backups are the node's scheduled backups. Both fields are nil without --backup-url.
type backups struct {
	store     store.Store
	scheduler *schedule.Scheduler
}

// open checks the settings. It does not access the destination, whose outage must not keep a member down.
func (b *backups) open(c config.Backup) (err error) {
	if c.To == nil {
		return nil
	}
	if b.store, err = store.Open(*c.To, os.Environ()); err != nil {
		return fmt.Errorf("open --backup-url: %w", err)
	}
	return nil
}

func (b *backups) close() {
	if b.scheduler != nil {
		b.scheduler.Close()
		b.scheduler = nil
	}
}

func (n *Node) startBackups(c config.Backup) {
	if c.To == nil {
		return
	}
	s := schedule.Start(schedule.Config{
		Store: n.backups.store, Cluster: n.cluster.ClusterID(), Node: n.cluster.MemberID(), Interval: c.Interval,
		Keep: c.Keep, KeepDaily: c.KeepDaily, KeepWeekly: c.KeepWeekly,
		Leads:       func() bool { return n.cluster.Leader() == n.cluster.MemberID() },
		MinRevision: func() int64 { return n.cluster.State().Cluster.Rollback.Revision },
		Write:       n.writeBackup, Log: n.log.With(slog.String("destination", c.To.String())),
	})
	n.backups.scheduler = s
	n.metrics.Gauge("backup_age_seconds", "Age of the newest verified backup that this node has seen; +Inf if none.", s.Age)
	n.metrics.Gauge("backup_interval_seconds", "The value of --backup-interval.", c.Interval.Seconds)
	n.metrics.Counter("backup_failures_total", "Failed attempts to take or prune scheduled backups.", func() float64 { return float64(s.Failures()) })
}

// writeBackup refuses data that may be stale or corrupt, because it would displace a good backup.
func (n *Node) writeBackup(ctx context.Context, w io.Writer) error {
	if slices.ContainsFunc(n.cluster.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT }) {
		return errors.New("the CORRUPT alarm is raised")
	}
	if detector := n.member.Rollback; detector != nil {
		if err := detector.Check(ctx); err != nil {
			return fmt.Errorf("check for a rollback: %w", err)
		}
	}
	if err := n.cluster.PassLimit(ctx); err != nil {
		return fmt.Errorf("advance the revision: %w", err)
	}
	return n.router.WriteCurrentSnapshot(ctx, w)
}
