package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
)

// A node stops writes while there is still room for the log: once the log can't
// be written, the node can only stop. The room kept is diskspace.Reserve.
const (
	diskCheckInterval = 250 * time.Millisecond
	// reclaimInterval is the time between log compactions while space is short.
	reclaimInterval = 2 * time.Second
)

// diskWatch raises the alarm that stops writes when the disk is nearly full. It
// never clears it: operators do, as after any NOSPACE alarm.
type diskWatch struct {
	space *diskspace.Budget
	// raised reports whether the alarm is on, raise turns it on.
	raised func() bool
	raise  func(context.Context) error
	// reclaim frees space if a NOSPACE alarm is on, or if low says that this disk is nearly full.
	reclaim func(ctx context.Context, low bool) error
	log     *slog.Logger

	stop context.CancelFunc
	wg   sync.WaitGroup
}

func (w *diskWatch) start() {
	ctx, stop := context.WithCancel(context.Background())
	w.stop = stop
	w.wg.Go(func() {
		periodic.Run(ctx, reclaimInterval, func() {
			if err := w.reclaim(ctx, w.space.Low()); err != nil && ctx.Err() == nil {
				w.log.Warn("cannot compact the Raft log to free space; retrying", slog.Any("error", err))
			}
		})
	})
	w.wg.Go(func() {
		t := time.NewTicker(diskCheckInterval)
		defer t.Stop()
		for {
			w.check(ctx)
			select {
			case <-ctx.Done():
				return
			case <-t.C:
			}
		}
	})
}

func (w *diskWatch) close() {
	w.stop()
	w.wg.Wait()
}

// check looks once. A file system that can't tell its size is never full.
func (w *diskWatch) check(ctx context.Context) {
	u, full := w.space.Full()
	if !full || w.raised() {
		return
	}
	w.log.Error("the disk is nearly full: rejecting writes; free space, then disarm the alarm",
		slog.Uint64("free_bytes", u.AvailBytes), slog.Uint64("size_bytes", u.TotalBytes))
	if err := w.raise(ctx); err != nil && ctx.Err() == nil {
		w.log.Error("cannot raise the NOSPACE alarm; retrying", slog.Any("error", err))
	}
}

// newBudget returns the budget for the node's temporary files.
func (n *Node) newBudget(fs vfs.FS) *diskspace.Budget {
	return &diskspace.Budget{
		Usage: func() (vfs.DiskUsage, error) { return fs.GetDiskUsage(n.dir.State()) },
		Unclaimed: func() uint64 {
			m := n.state.Metrics()
			return uint64(max(m.Compact.InProgressBytes, 0)) + m.Table.Local.ObsoleteSize + m.Table.Local.ZombieSize + dirSize(fs, n.dir.Temp())
		},
	}
}

// dirSize returns the size of the files in a directory. It skips those that vanish meanwhile.
func dirSize(fs vfs.FS, dir string) (size uint64) {
	names, _ := fs.List(dir)
	for _, name := range names {
		if info, err := fs.Stat(fs.PathJoin(dir, name)); err == nil && !info.IsDir() {
			size += uint64(info.Size())
		}
	}
	return size
}

// watchDisk stops writes before the disk is full.
func (n *Node) watchDisk() {
	self := n.cluster.MemberID()
	n.disk = &diskWatch{
		space: n.space,
		raised: func() bool {
			return slices.ContainsFunc(n.cluster.Alarms(), func(a *pb.AlarmMember) bool {
				return a.MemberID == self && a.Alarm == pb.AlarmType_NOSPACE
			})
		},
		raise: func(ctx context.Context) error {
			_, err := n.cluster.RaiseAlarm(ctx, self, pb.AlarmType_NOSPACE)
			return err
		},
		reclaim: func(ctx context.Context, low bool) error {
			if !low && !slices.ContainsFunc(n.cluster.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_NOSPACE }) {
				return nil
			}
			return n.reclaimLogs(ctx)
		},
		log: n.log,
	}
	n.disk.start()
}

func (n *Node) reclaimLogs(ctx context.Context) error {
	return errors.Join(n.member.DataHost.ReclaimLog(ctx), n.member.SystemHost.ReclaimLog(ctx))
}

// defragment frees the space of applied log entries first: rewriting the state needs room.
func (n *Node) defragment(ctx context.Context) error {
	if err := n.reclaimLogs(ctx); err != nil {
		return err
	}
	stored, rewritten := n.defragmentSizes()
	claim := n.space.Claim(stored)
	defer claim.Release()
	if err := claim.Resize(rewritten); err != nil {
		return fmt.Errorf("not enough disk space to defragment: %w; delete keys and compact the history, or add space", err)
	}
	return n.state.Compact(ctx, []byte{0}, []byte{0xff}, true)
}

// defragmentSizes returns the size of the state's tables, and how much Pebble may write before it deletes them.
func (n *Node) defragmentSizes() (stored, rewritten uint64) {
	stored = n.state.Metrics().Table.Local.LiveSize
	return stored, min(stored, uint64(n.router.LocalSize()))
}

// measureDisk exports the sizes on disk.
func (n *Node) measureDisk() {
	n.metrics.registry.MustRegister(
		ownGauge("disk_raft_log_bytes", "Size of the Raft logs on disk.",
			func() float64 { return float64(n.member.DataHost.LogBytes() + n.member.SystemHost.LogBytes()) }),
		ownGauge("disk_state_bytes", "Size of the state store on disk.",
			func() float64 { return float64(n.state.Metrics().DiskSpaceUsage()) }),
		ownGauge("disk_temporary_bytes", "Size of the temporary files in the data directory.",
			func() float64 { return float64(n.space.Temporary()) }),
		ownGauge("disk_snapshot_needed_bytes", "Free space that a deferred Raft snapshot needs; 0 if none is deferred.",
			func() float64 {
				return float64(max(n.member.DataHost.NeededBytes(), n.member.SystemHost.NeededBytes()))
			}),
	)
}
