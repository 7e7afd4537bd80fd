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

// openDestination returns the destination of backups, or nil without --backup-url. It only checks the settings, because
// an outage of the destination must not keep a member down.
func openDestination(c config.Backup) (store.Store, error) {
	if c.To == nil {
		return nil, nil
	}
	destination, err := store.Open(*c.To, os.Environ())
	if err != nil {
		return nil, fmt.Errorf("open --backup-url: %w", err)
	}
	return destination, nil
}

// startBackups starts the scheduled backups, if there is a destination.
func (e *env) startBackups(destination store.Store, r routed) {
	if destination == nil {
		return
	}
	c := e.flags.Backup
	s := schedule.Start(schedule.Config{
		Store: destination, Cluster: r.cluster.ClusterID(), Node: r.cluster.MemberID(), Interval: c.Interval,
		Keep: c.Keep, KeepDaily: c.KeepDaily, KeepWeekly: c.KeepWeekly,
		Leads:       r.leads,
		MinRevision: func() int64 { return r.cluster.State().Cluster.Rollback.Revision },
		Write:       r.writeBackup, Log: e.log.With(slog.String("destination", c.To.String())),
	})
	e.shutdown.add(stopJobs, s.Close)
	e.metrics.Gauge("backup_age_seconds", "Age of the newest verified backup that this node has seen; +Inf if none.", s.Age)
	e.metrics.Gauge("backup_interval_seconds", "The value of --backup-interval.", c.Interval.Seconds)
	e.metrics.Counter("backup_failures_total", "Failed attempts to take or prune scheduled backups.", func() float64 { return float64(s.Failures()) })
}

// writeBackup refuses data that may be stale or corrupt, because it would displace a good backup.
func (r routed) writeBackup(ctx context.Context, w io.Writer) error {
	if slices.ContainsFunc(r.cluster.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT }) {
		return errors.New("the CORRUPT alarm is raised")
	}
	if detector := r.member.Rollback; detector != nil {
		if err := detector.Check(ctx); err != nil {
			return fmt.Errorf("check for a rollback: %w", err)
		}
	}
	if err := r.cluster.PassLimit(ctx); err != nil {
		return fmt.Errorf("advance the revision: %w", err)
	}
	return r.router.WriteCurrentSnapshot(ctx, w)
}
