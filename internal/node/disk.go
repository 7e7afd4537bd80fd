package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/periodic"
)

// A node stops writes while there is still room for the log: once the log can't
// be written, the node can only stop. The room kept is a twentieth of the disk,
// within bounds.
const (
	diskCheckInterval = 250 * time.Millisecond
	// reclaimInterval is the time between log compactions while space is short.
	reclaimInterval = 2 * time.Second
	minDiskReserve  = 64 << 20
	maxDiskReserve  = 1 << 30
)

// diskWatch raises the alarm that stops writes when the disk is nearly full. It
// never clears it: operators do, as after any NOSPACE alarm.
type diskWatch struct {
	// usage tells the size of the disk and what is free.
	usage func() (vfs.DiskUsage, error)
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
			_, low := w.low()
			if err := w.reclaim(ctx, low); err != nil && ctx.Err() == nil {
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
	u, low := w.low()
	if !low || w.raised() {
		return
	}
	w.log.Error("the disk is nearly full: rejecting writes; free space, then disarm the alarm",
		slog.Uint64("free_bytes", u.AvailBytes), slog.Uint64("size_bytes", u.TotalBytes))
	if err := w.raise(ctx); err != nil && ctx.Err() == nil {
		w.log.Error("cannot raise the NOSPACE alarm; retrying", slog.Any("error", err))
	}
}

func diskReserve(size uint64) uint64 {
	return min(max(size/20, minDiskReserve), maxDiskReserve)
}

// low reports whether less than the reserve is free.
func (w *diskWatch) low() (vfs.DiskUsage, bool) {
	u, err := w.usage()
	return u, err == nil && u.AvailBytes < diskReserve(u.TotalBytes)
}

// watchDisk stops writes before the disk is full.
func (n *Node) watchDisk(fs vfs.FS) {
	self := n.cluster.MemberID()
	n.disk = &diskWatch{
		usage: func() (vfs.DiskUsage, error) { return fs.GetDiskUsage(n.dir.State()) },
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
	return errors.Join(n.data.ReclaimLog(ctx), n.system.ReclaimLog(ctx))
}

// defragment frees the space of applied log entries first: rewriting the state needs room.
func (n *Node) defragment(ctx context.Context) error {
	if err := n.reclaimLogs(ctx); err != nil {
		return err
	}
	return n.state.Compact(ctx, []byte{0}, []byte{0xff}, true)
}

// measureDisk exports the sizes on disk.
func (n *Node) measureDisk() {
	n.metrics.registry.MustRegister(
		ownGauge("disk_raft_log_bytes", "Size of the Raft logs on disk.",
			func() float64 { return float64(n.data.LogBytes() + n.system.LogBytes()) }),
		ownGauge("disk_state_bytes", "Size of the state store on disk.",
			func() float64 { return float64(n.state.Metrics().DiskSpaceUsage()) }),
	)
}
