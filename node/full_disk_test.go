//go:build integration

package node

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/system"
)

// setFree sets the free space of a machine's volume. The first call must precede its start.
func (m *machine) setFree(mib uint64) {
	if m.volume == nil {
		m.volume = &volumeFS{FS: m.state}
	}
	m.volume.free.Store(mib << 20)
}

func TestOperationsBesideAFullDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--initial-splits=m")
	full, other := c.machines[2], c.machines[0]
	full.setFree(500)
	c.start(c.machines...)
	full.setFree(5)
	until(t, "the withdrawal", func() bool { return len(full.node.replicas.Serving()) == 0 })
	own := maintenance{routed: full.node.routed}
	if err := own.AwaitCaughtUp(t.Context()); !errors.Is(err, errWithdrawn) || own.Status().RaftAppliedIndex == 0 {
		t.Errorf("readiness: %v; status: %+v", err, own.Status())
	}
	until(t, "a steady connection", func() bool {
		since, _ := full.node.mesh.ReachedFor(c.machines[1].idOf())
		return since > 3*time.Second
	})
	_, err := direct.To(full.node.router).Put(t.Context(), &pb.PutRequest{Key: []byte("a")})
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	members := full.node.member.Service(true)
	if !members.Votes(ctx, other.idOf()) {
		t.Error("a promotion through the full node would not return")
	}
	if err := members.RemoveMember(ctx, other.idOf()); !errors.Is(err, system.ErrUnhealthy) {
		t.Fatalf("remove one of two nodes with space: %v", err)
	}
	for id := range other.node.replicas.Serving() {
		if !other.node.verifier.Check(ctx, id) {
			t.Errorf("the corruption check of shard %d waits for the full node", id)
		}
	}
	c.stop(full, other)
	check(t, other.launch(nil, "--feature-gates=InitialCorruptCheck=true"))
}
