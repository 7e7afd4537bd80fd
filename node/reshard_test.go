//go:build integration

package node

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/backup/recovery"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/direct"
)

// splitWithoutThird returns a stopped cluster that was split at m while its third node was down. Keys a and x
// are "old" before the split and "new" after it, and x has a lease. rewind cuts the first node's
// system shard back to before the split.
func splitWithoutThird(t *testing.T) (c *cluster, rewind func()) {
	t.Helper()
	c = newCluster(t, 3)
	c.start(c.machines...)
	n := c.machines[0].node
	_, err := n.router.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 7, TTL: 600})
	check(t, err)
	write := func(value string) {
		c.put("a", value)
		_, err := direct.To(n.router).Put(t.Context(), &pb.PutRequest{Key: []byte("x"), Value: []byte(value), Lease: 7})
		check(t, err)
	}
	write("old")
	c.level()
	c.stop(c.machines[2])
	rewind = c.machines[0].markSystem(t)
	until(t, "the split", func() bool {
		_ = n.member.Resharding.Split(t.Context(), [][]byte{[]byte("m")}, nil) // a slow machine may abort it
		return len(n.replicas.Serving()) == 2
	})
	write("new")
	until(t, "the second node to have the writes", func() bool {
		resp, err := c.machines[1].node.router.Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z")})
		return err == nil && resp.Count == 2
	})
	// The second node keeps its source, however long it takes to stop.
	c.machines[1].node.replicas.Get(shardmap.FirstDataShard).Retain()
	c.stop(c.machines[0], c.machines[1])
	return c, rewind
}

// markSystem copies a running machine's system log. The returned function puts the copy back into the stopped
// machine and drops its system state, which the log then rebuilds.
func (m *machine) markSystem(t *testing.T) (rewind func()) {
	t.Helper()
	dir, prefix := "/"+m.name+"/raft/system/log", raft.Prefix(shardmap.SystemShard, m.node.cluster.Replica().ReplicaID())
	read := func() map[string][]byte {
		names, err := m.raft.List(dir)
		check(t, err)
		files := make(map[string][]byte)
		for _, name := range names {
			if f, err := m.raft.Open(dir + "/" + name); err == nil { // a spare segment may be renamed meanwhile
				files[name], err = io.ReadAll(f)
				check(t, errors.Join(err, f.Close()))
			}
		}
		return files
	}
	// A write during the copy would leave a segment shorter than its recorded fsync, which looks like damage.
	var files map[string][]byte
	until(t, "a consistent copy of the log", func() bool {
		files = read()
		return maps.EqualFunc(files, read(), bytes.Equal)
	})
	return func() {
		check(t, errors.Join(m.raft.RemoveAll(dir), m.raft.MkdirAll(dir, 0o700)))
		for name, content := range files {
			f, err := m.raft.Create(dir + "/" + name)
			check(t, err)
			_, err = f.Write(content)
			check(t, errors.Join(err, f.Close()))
		}
		m.dropState(t, prefix)
	}
}

// dropState deletes the state of one of a stopped machine's replicas, and keeps its log.
func (m *machine) dropState(t *testing.T, prefix []byte) {
	t.Helper()
	db := m.openState(t)
	check(t, errors.Join(db.DeleteRange(prefix, keys.PrefixEnd(prefix), pebble.NoSync), db.Flush(), db.Close()))
}

func TestRecoverAfterASplit(t *testing.T) {
	t.Parallel()
	c, rewind := splitWithoutThird(t)
	first, second, stale := c.machines[0], c.machines[1], c.machines[2]
	expect := func(what string, superseded []uint64, a, x string, machines ...*machine) *recovery.Recovered {
		t.Helper()
		r, file := recovered(t, machines...)
		kvs, leases := contents(t, file)
		if len(kvs) != 2 || string(kvs["a"].GetValue()) != a || string(kvs["x"].GetValue()) != x || !maps.Equal(leases, map[int64]int64{7: 600}) {
			t.Errorf("%s: keys %v, leases %v", what, kvs, leases)
		}
		if !slices.Equal(r.Superseded, superseded) {
			t.Errorf("%s: superseded shards %v", what, r.Superseded)
		}
		return r
	}
	r := expect("a node with the split", nil, "new", "new", first, stale)
	expect("a node without it", nil, "old", "old", stale)

	// The system shard's surviving log may end before the commit.
	rewind()
	expect("an old map", nil, "new", "new", first)

	// A target that is lost everywhere is replaced by its part of the source.
	right := r.Shards[2].ID
	second.forget(t, right)
	expect("a lost target", []uint64{shardmap.FirstDataShard}, "new", "old", second)
	second.forget(t, shardmap.FirstDataShard)
	if _, err := recovery.Recover(t.Context(), directories(second), recovery.Options{}); !errors.Is(err, recovery.ErrNotCovered) {
		t.Errorf("without the target and its source: %v", err)
	}
}
