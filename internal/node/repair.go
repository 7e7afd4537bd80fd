package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/member/repair"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/internal/node/identity"
	"github.com/latchkey-db/latchkey/internal/node/ports"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/raft/raftlog"
	"github.com/latchkey-db/latchkey/mvcc"
)

const (
	// A marked node asks for its repair for repairElections, and at least minRepairWait, before it tries its data.
	repairElections = 15
	minRepairWait   = 10 * time.Second
	// markTimeout bounds how long a bad disk can delay the end of the process.
	markTimeout = 5 * time.Second
)

var (
	errRepairLimit  = fmt.Errorf("it has been repaired %d times in 24 hours; replace the disk", datadir.MaxRepairs)
	errMarkTimeout  = errors.New("the disk does not respond")
	errRepairAlone  = errors.New("--initial-cluster lists no other node")
	errRepairedLate = fmt.Errorf("%w as its own replacement; start it again", errAdmitted)
)

// isDamage reports whether an error says that stored data is wrong or missing. A failed system call may pass.
func isDamage(err error) bool {
	if errors.As(err, new(syscall.Errno)) && !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	kinds := []error{errDamaged, datadir.ErrTorn, raftlog.ErrDamaged, raft.ErrDisagree, raft.ErrBadFile, mvcc.ErrCorrupt}
	return pebble.IsCorruptionError(err) || slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// markDamage marks the directory if the node has --auto-repair and the error is damage. It reports whether it did.
func (n *Node) markDamage(cause error) bool {
	if n.repairs == nil || !isDamage(cause) {
		return false
	}
	marked, err := make(chan error, 1), errMarkTimeout
	go func() { marked <- n.repairs.Mark(cause.Error()) }()
	select {
	case err = <-marked:
	case <-time.After(markTimeout):
	}
	if err != nil {
		n.log.Error("cannot repair this node", slog.String("reason", err.Error()))
	}
	return err == nil
}

// markingFatal makes an Options.Fatal mark the directory first.
func (n *Node) markingFatal(fatal func(error)) func(error) {
	if fatal == nil {
		return nil
	}
	return func(err error) {
		n.markDamage(err)
		fatal(err)
	}
}

// checkRepairable checks the conditions of a repair that depend on this node alone.
func (n *Node) checkRepairable(o *Options) error {
	disk, _ := o.StateFS.GetDiskUsage(o.Config.DataDir) // an unknown size is 0
	// The damaged data stays until the new replicas are complete, and a snapshot is on the disk twice while it loads.
	switch needed := 2*n.repairs.StateBytes() + diskspace.Reserve(disk.TotalBytes, n.repairs.StateBytes()); {
	case len(identity.ListedPeers(o.Config)) == 0:
		return errRepairAlone
	case n.repairs.Recent() >= datadir.MaxRepairs:
		return errRepairLimit
	case disk.TotalBytes > 0 && disk.AvailBytes < needed:
		return fmt.Errorf("a new copy of its data needs %d MiB of free disk space; add space, or replace the node", diskspace.MiB(needed))
	}
	return nil
}

// mayRepair is checkRepairable that logs a failure.
func (n *Node) mayRepair(o *Options) bool {
	err := n.checkRepairable(o)
	if err != nil {
		n.log.Error("cannot repair this node", slog.String("reason", err.Error()))
	}
	return err == nil
}

// awaitRepair is datadir.Config.Repair. It asks for a marked node's repair for a while.
func (n *Node) awaitRepair(ctx context.Context, o *Options, repairs *datadir.Repairs) error {
	n.repairs = repairs
	if repairs.Damage() == nil || !n.mayRepair(o) {
		return nil
	}
	n.log.Warn("this node's data is damaged; asking the cluster for a repair, which needs no manual steps", slog.String("damage", repairs.Damage().Reason))
	if err := n.openTLS(o); err != nil {
		return err
	}
	secure, err := n.openPeerTLS(o)
	if err = cmp.Or(err, n.openProbes(o)); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, max(repairElections*o.Config.ElectionTimeout, minRepairWait))
	defer cancel()
	request := n.newRepairRequest(o, secure)
	if err := request.Run(waiting); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	n.log.Warn("no member has admitted the repair; starting with the existing data")
	n.lateRepair = request
	return nil
}

// watchLateRepair stops the node if an unanswered request for its repair turns out to be admitted.
func (n *Node) watchLateRepair(ctx context.Context) {
	if n.lateRepair == nil {
		return
	}
	n.followers.Go(func() {
		if err := n.lateRepair.Inquire(ctx); ctx.Err() == nil {
			n.fail(cmp.Or(err, errRepairedLate))
		}
	})
}

func (n *Node) newRepairRequest(o *Options, secure ports.PeerTLS) *repair.Request {
	c, common := o.Config, n.newJoiner(o, "", secure)
	return &repair.Request{
		Repairs: n.repairs, Name: c.Name, Peers: identity.ListedPeers(c), Log: n.log,
		Join: func(ctx context.Context, to datadir.Member, instance string, r *peer.Repair) (datadir.Identity, error) {
			ask := *common
			ask.Request.Instance, ask.Request.Repair = instance, r
			id, err := ask.Join(ctx, to.PeerURLs)
			id.LogShards = cmp.Or(uint64(c.LogShards), id.LogShards)
			return id, err
		},
	}
}

func (n *Node) measureRepairs() {
	repairs := cmp.Or(n.repairs, new(datadir.Repairs))
	n.metrics.Counter("repairs_total", "Automatic repairs of this data directory.", func() float64 { return float64(repairs.Total()) })
	n.metrics.Flag("repair_pending", "1 if the node runs with damaged data because no member has admitted its repair.",
		func() bool { return repairs.Damage() != nil })
	n.metrics.Gauge("repairs_recent", "Automatic repairs in the last 24 hours.", func() float64 { return float64(repairs.Recent()) })
}
