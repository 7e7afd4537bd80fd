package member

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/share"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// sharedBarrier is a read barrier that concurrent callers share, so that a flood of refused requests does not
// reach the leader.
type sharedBarrier struct {
	shared  share.Share[struct{}, struct{}]
	timeout time.Duration
}

// newSharedBarrier returns a barrier whose attempts call confirm, in goroutines that start provides.
func newSharedBarrier(confirm func(context.Context) error, start func(func(context.Context)) error, timeout time.Duration) *sharedBarrier {
	b := &sharedBarrier{timeout: timeout}
	b.shared.Join, b.shared.Go = share.Same[struct{}], start
	b.shared.Ask = func(ctx context.Context, none struct{}) (struct{}, error) {
		err := confirm(ctx)
		if err != nil && ctx.Err() != nil {
			err = raft.ErrStopped // no caller has canceled it
		}
		return none, err
	}
	return b
}

// await returns the result of an attempt that started after the call.
func (b *sharedBarrier) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, b.timeout, raft.ErrTimeout)
	defer cancel()
	_, err := b.shared.Get(ctx, struct{}{})
	return err
}

// WholeCluster is the member of a CORRUPT alarm if no majority of the replicas agrees.
const WholeCluster uint64 = 0

// newAlarmBarrier returns a read barrier of the system shard, which stores the alarms.
func (m *Member) newAlarmBarrier() *sharedBarrier {
	return newSharedBarrier(func(ctx context.Context) error {
		_, err := m.Cluster.Members(ctx, true)
		return err
	}, m.Cluster.Replica().Go, m.c.Timeout)
}

// ConfirmAlarms returns when this node has applied every acknowledged change of the alarms. Concurrent calls share a read barrier.
func (s Service) ConfirmAlarms(ctx context.Context) error { return s.member.alarmBarrier.await(ctx) }

// Suspect reports whether an alarm says that this node's data may be wrong, because it differs from that of other nodes.
// A node without others goes on reading, as etcd does.
func (s Service) Suspect() bool { return s.member.SingledOut() || s.member.alarmed(WholeCluster) }

// SingledOut reports whether an alarm names this node, which then serves no gateway. Under an alarm for the
// whole cluster, gateways refuse reads themselves, and their keepalives must still reach the leaders.
func (m *Member) SingledOut() bool { return m.alarmed(m.Roster.Self()) }

// alarmed reports whether there is a CORRUPT alarm for a member of a cluster with several nodes.
func (m *Member) alarmed(member uint64) bool {
	for _, a := range m.Cluster.State().Alarms {
		if a.Type == pb.AlarmType_CORRUPT && a.Member == member {
			return len(m.Roster.Nodes()) != 1
		}
	}
	return false
}
