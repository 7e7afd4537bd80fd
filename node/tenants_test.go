//go:build integration

package node

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// Each shard has one replica, so two of the three gateways measure it remotely.
func TestAQuotaSurvivesReshardsRestartsAndRestores(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--replication-factor=1")
	c.startPaused()
	first := c.machines[0].node
	c.write("t/a", "", 0)
	check(t, first.cluster.SetQuota(t.Context(), []byte("t/"), func(q *quota.Quota) { q.Keys = 2 }))
	c.write("t/z", "", 0)
	everywhere := func() {
		t.Helper()
		for _, m := range c.machines {
			checkFullTenant(t, m.node)
		}
	}
	everywhere()
	at := []byte("t/m")
	until(t, "the split", func() bool {
		_ = first.member.Placing.Split(t.Context(), [][]byte{at}, nil) // a slow machine may abort it
		return len(first.cluster.State().Map.Ranges()) == 2
	})
	everywhere()
	c.stop(c.machines...)
	c.start(c.machines...)
	everywhere()
	first = c.machines[0].node
	until(t, "the merge", func() bool {
		_ = first.member.Placing.Merge(t.Context(), at, nil)
		return len(first.cluster.State().Map.Ranges()) == 1
	})
	everywhere()

	backup := saved(t, first)
	c.stop(c.machines...)
	_, recovery := recovered(t, c.machines...)
	for _, file := range [][]byte{backup, recovery} {
		if !bytes.HasPrefix(file, []byte("latchkey backup 2\n")) {
			t.Error("an older release would drop the quotas of this backup")
		}
		n := begin(t, file).node
		checkFullTenant(t, n)
		check(t, n.Stop(t.Context()))
	}
}

func TestLongWaitThresholdsSurviveARestore(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.start(c.machines...)
	first := c.machines[0].node
	until(t, "the threshold", func() bool {
		return first.cluster.SetQuota(t.Context(), []byte("t/"), func(q *quota.Quota) { q.LongWaitMs = quota.NeverLong }) == nil
	})
	backup := saved(t, first)
	if !bytes.HasPrefix(backup, []byte("latchkey backup 3\n")) {
		t.Error("an older release would drop the threshold of this backup")
	}
	if list := begin(t, backup).node.cluster.State().Quotas.List; len(list) != 1 || list[0].LongWaitMs != quota.NeverLong {
		t.Errorf("restored %+v", list)
	}
}

// checkFullTenant checks that a node counts two keys under t/, rejects a third and admits other writes.
func checkFullTenant(t *testing.T, n *Node) {
	t.Helper()
	until(t, "a complete measurement", func() bool {
		return n.cluster.Sync(t.Context()) == nil && !n.member.Tenants.List(t.Context())[0].Incomplete
	})
	if s := n.member.Tenants.List(t.Context())[0]; s.Keys != 2 || s.Bytes != 6 {
		t.Errorf("usage %+v", s)
	}
	conn, err := grpc.NewClient(n.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(t, err)
	defer conn.Close()
	for key, want := range map[string]string{"t/new": `prefix "t/" is limited to 2 keys`, "t/a": "<nil>", "other": "<nil>"} {
		if _, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte(key)}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("put %s: %v, want %s", key, err, want)
		}
	}
}
