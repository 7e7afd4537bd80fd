//go:build integration

package node

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// After a disarm was acknowledged, a node that has not applied it refuses nothing.
func TestDisarmAtAnotherNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.machines...)
	c.put("k", "v")
	at := slices.IndexFunc(c.machines, func(m *machine) bool { return m.node.cluster.Leader() != m.idOf() })
	lagging, other := c.machines[at].node, c.machines[(at+1)%3].node
	conn, err := grpc.NewClient(lagging.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(t, err)
	defer func() { check(t, conn.Close()) }()
	kv, ctx, member := pb.NewKVClient(conn), t.Context(), lagging.cluster.MemberID()
	put := func() error { _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k")}); return err }
	get := func() error { _, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k")}); return err }
	for name, tc := range map[string]struct {
		alarm pb.AlarmType
		call  func() error
	}{
		"put after NOSPACE": {pb.AlarmType_NOSPACE, put},
		"put after CORRUPT": {pb.AlarmType_CORRUPT, put},
		"get after CORRUPT": {pb.AlarmType_CORRUPT, get},
	} {
		_, err := lagging.cluster.RaiseAlarm(ctx, member, tc.alarm)
		check(t, err)
		if tc.call() == nil {
			t.Fatalf("%s: the alarm refuses nothing", name)
		}
		done := make(chan error, 1)
		lagging.cluster.Replica().Between(func() {
			_, err = other.cluster.ClearAlarm(ctx, member, tc.alarm)
			go func() { done <- tc.call() }()
			select {
			case early := <-done:
				done <- early
			case <-time.After(100 * time.Millisecond): // a refusal from local state has arrived by now
			}
		})
		check(t, err)
		if err := <-done; err != nil {
			t.Errorf("%s: %v", name, err)
		}
		until(t, "the disarm to apply", func() bool { return len(lagging.cluster.Alarms()) == 0 })
	}
}
