package node

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/node/rollback"
)

// rollbackGate delays writes until the node has checked for a rollback. Its zero value, for a node without backups, is open.
type rollbackGate struct {
	guard   *rollback.Guard
	timeout time.Duration
}

func (g rollbackGate) open() bool {
	if g.guard == nil {
		return true
	}
	select {
	case <-g.guard.Admitted():
		return true
	default:
		return false
	}
}

// admit lets a request that may put a key wait until the gate is open.
func (g rollbackGate) admit(ctx context.Context, mode contract.Mode, request proto.Message) error {
	if g.open() || !mayPut(request) {
		return nil
	}
	if err := mode.MayWait(contract.ForAlarm); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, g.timeout, raft.ErrTimeout)
	defer cancel()
	select {
	case <-g.guard.Admitted():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (g rollbackGate) check(ctx context.Context) error {
	if g.guard == nil {
		return nil
	}
	return g.guard.Check(ctx)
}

func (g rollbackGate) checked() bool { return g.guard != nil && g.guard.Checked() }

func mayPut(request proto.Message) (puts bool) {
	mvcc.EachPut(contract.AsTxn(request), func(*pb.PutRequest) { puts = true })
	return puts
}

// guardRollback starts the check for a rollback, which runs until the node closes.
func (n *Node) guardRollback(timeout time.Duration) {
	if n.backups.store == nil {
		return
	}
	revision := func(ctx context.Context) (int64, error) {
		ctx, cancel := context.WithTimeoutCause(ctx, timeout, raft.ErrTimeout)
		defer cancel()
		return n.linearizableRevision(ctx)
	}
	g := rollback.New(rollback.Config{
		Store: n.backups.store, Cluster: n.cluster, Member: n.cluster.MemberID(), New: n.member.Founding(), Log: n.log,
		Confirm: n.alarmBarrier.await, Revision: revision, PeerChecked: n.member.PeerCheckedRollback,
	})
	n.rollback = rollbackGate{g, timeout}
	n.life.Go(g.Run)
	n.metrics.Flag("rollback_detected", "1 while the destination has backups of a history that this cluster has lost in a rollback.", g.Detected)
}

// linearizableRevision returns a revision that is at least that of every complete backup. Router.ClusterRevision may
// be lower on a node without a replica of the only data shard, or on one that has missed a split.
func (n *Node) linearizableRevision(ctx context.Context) (int64, error) {
	if n.cluster.State().Order.Begun {
		block, err := n.cluster.Newest(ctx)
		return block.Newest, err
	}
	resp, err := n.router.Range(auth.With(ctx, auth.Server), &pb.RangeRequest{Key: []byte{0}, CountOnly: true})
	return resp.GetHeader().GetRevision(), err
}
