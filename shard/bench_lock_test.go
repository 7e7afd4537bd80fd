package shard

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/internal/raft"
)

const benchSession = 0x1234567890abcdef

// lockCycle returns the acquire of lock i and the release of the entry that it creates at revision rev.
func lockCycle(i int, rev int64, ownLease bool) (acquire *lockcmd.Command, kind Kind, release proto.Message) {
	key := fmt.Appendf(nil, "locks/%05d/%x", i*7919%10_000, benchSession)
	e := queue.Entry{Mode: queue.Exclusive, Calls: []queue.Call{{ID: "0123456789abcdef", Attempt: "0123456789ab"}}, Asked: 1 << 40}
	put := &lockcmd.Op{Key: key, Value: e.Value(), Lease: benchSession}
	acquire = &lockcmd.Command{Key: key, Check: &lockcmd.Check{Required: true}, Ops: []*lockcmd.Op{put}}
	remove := &lockcmd.Command{Key: key, ModRevision: rev, Ops: []*lockcmd.Op{{Key: key, Delete: true}}}
	if !ownLease {
		return acquire, KindTxn, remove.Txn()
	}
	put.Lease += rev
	acquire.Grants, remove.Revokes = []*lockcmd.Lease{{Id: put.Lease, Ttl: 60}}, []int64{put.Lease}
	return acquire, KindLock, remove
}

// BenchmarkApplyLocks measures one acquire or release, in entries of 250 commands. As with three replicas, one result
// in three is wanted. cpu-ns/op includes garbage collection and flushes.
func BenchmarkApplyLocks(b *testing.B) {
	g := &Precondition{Epoch: 1, Leases: []int64{benchSession}, Writable: keys.Set{{Start: []byte("locks/"), End: []byte("locks0")}}}
	b.Run("session", func(b *testing.B) { benchApplyLocks(b, nil, false) })
	b.Run("guarded", func(b *testing.B) { benchApplyLocks(b, g, false) })
	b.Run("own-lease", func(b *testing.B) { benchApplyLocks(b, nil, true) })
}

func benchApplyLocks(b *testing.B, g *Precondition, ownLease bool) {
	b.Helper()
	const held, perEntry = 1000, 250
	c := newDataCluster(b, 1)
	defer c.close()
	nd, _ := c.leader(0)
	nd.data.Connect(deadShards{})
	granted, err := WriteOne(b.Context(), nd.data, nil, KindLeaseGrant, &pb.LeaseGrantRequest{ID: benchSession, TTL: 3600})
	if err != nil {
		b.Fatal(err)
	}
	first := granted.(*pb.LeaseGrantResponse).Header.Revision + 1
	commands := make([]raft.Command, b.N)
	for i := range commands {
		acquire, kind, request := lockCycle(i%held, first+int64(i-i%(2*held)+i%held), ownLease)
		if i/held%2 == 0 {
			kind, request = KindLock, acquire
		}
		kind, payload := authorized(g, kind, encoded(b, kind, request).Payload)
		commands[i] = raft.Command{Kind: raft.Kind(kind), Compacted: -1, Payload: payload}
	}
	b.ReportAllocs()
	b.ResetTimer()
	began := cpuNanos()
	for i := 0; i < b.N; i += perEntry {
		applyObserved(b, nd.data, commands[i:min(i+perEntry, b.N)])
	}
	b.StopTimer()
	b.ReportMetric(float64(cpuNanos()-began)/float64(b.N), "cpu-ns/op")
	v := nd.data.store.View()
	defer v.Close()
	if changes := v.Rev() - first + 1; changes != int64(b.N) {
		b.Fatalf("%d commands made %d changes", b.N, changes)
	}
}

func applyObserved(b *testing.B, d *Data, commands []raft.Command) {
	b.Helper()
	batch := d.db.NewBatch()
	defer batch.Close()
	run := d.Apply(batch)
	for i, c := range commands {
		if _, rejected, failed := run.Command(c, i%3 == 0); rejected != nil || failed != nil {
			b.Fatal(rejected, failed)
		}
		d.observe(c, nil, 0)
	}
	if err := run.Finish(); err != nil {
		b.Fatal(err)
	}
	if err := batch.Commit(pebble.NoSync); err != nil {
		b.Fatal(err)
	}
	run.Publish()
}

func cpuNanos() int64 {
	var u syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return u.Utime.Nano() + u.Stime.Nano()
}

// BenchmarkForwardLock measures the encoding of an acquire and a release on the gateway, and their decoding on the leader.
func BenchmarkForwardLock(b *testing.B) {
	acquire, kind, release := lockCycle(1, 1000, false)
	kinds := []Kind{KindLock, kind}
	b.ReportAllocs()
	began := cpuNanos()
	for b.Loop() {
		for i, request := range []proto.Message{acquire, release} {
			payload, _ := raft.EncodeRequest(request)
			if _, err := (&Command{Kind: kinds[i], Request: payload}).Message(); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.ReportMetric(float64(cpuNanos()-began)/float64(b.N), "cpu-ns/op")
}
