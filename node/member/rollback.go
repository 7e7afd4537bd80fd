package member

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/rollback"
	"github.com/latchkey-db/latchkey/router/peercall"
)

// checkRollback starts the check for a rollback, if the node has backups. It returns a channel that is closed when the node
// may create keys.
func (m *Member) checkRollback() <-chan struct{} {
	if m.c.Backups == nil {
		checked := make(chan struct{})
		close(checked)
		return checked
	}
	m.Rollback = rollback.New(rollback.Config{
		Store: m.c.Backups, Cluster: m.Cluster, Member: m.Cluster.MemberID(), New: m.Founding(), Log: m.log,
		Confirm: m.alarmBarrier.await, Revision: m.linearizableRevision, PeerChecked: m.peerCheckedRollback,
	})
	m.life.Go(m.Rollback.Run)
	return m.Rollback.Admitted()
}

// checkedMethod asks whether a node or one of its peers has finished the check. The caller then passes a read barrier.
var checkedMethod = peercall.Node.Declare(115, "RollbackChecked", peercall.AnyNode, peercall.Nothing, (*peercall.Wire).Bool)

func (m *Member) serveChecked(context.Context, peercall.None) (bool, error) {
	return m.Rollback != nil && m.Rollback.Checked(), nil
}

// peerCheckedRollback reports whether another member has finished its check for a rollback.
func (m *Member) peerCheckedRollback(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, min(m.c.Election, time.Second))
	defer cancel()
	var checked atomic.Bool
	var asking sync.WaitGroup
	for _, node := range m.Roster.others() {
		asking.Go(func() {
			done, err := checkedMethod.Call(ctx, m.Network, node, peercall.None{})
			if err == nil && done {
				checked.Store(true)
				cancel()
			}
		})
	}
	asking.Wait()
	return checked.Load()
}

// linearizableRevision returns a revision that is at least that of every complete backup. Router.ClusterRevision may
// be lower on a node without a replica of the only data shard, or on one that has missed a split.
func (m *Member) linearizableRevision(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, m.c.Timeout, raft.ErrTimeout)
	defer cancel()
	if m.Cluster.State().Order.Begun {
		block, err := m.Cluster.Newest(ctx)
		return block.Newest, err
	}
	resp, err := m.Router.Range(auth.With(ctx, auth.Server), &pb.RangeRequest{Key: []byte{0}, CountOnly: true})
	return resp.GetHeader().GetRevision(), err
}
