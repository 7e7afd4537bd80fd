//go:build integration

package node

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// With several shards too, revisions go on where they were after a node was stopped, alone or
// as the leader of the system shard, and after MoveLeader.
func TestPlannedChangesLeaveNoRevisionOut(t *testing.T) {
	// On a busy machine leaders are lost that nobody has asked to go. Numbers that such a change
	// left out may be missed by a later step, so the cluster is not judged from there on.
	const tries = 5
	for _, nodes := range []int{1, 3} {
		planned := false
		for try := 0; try < tries && !planned; try++ {
			planned = onlyPlannedChanges(t, nodes)
		}
		if !planned {
			t.Errorf("%d nodes: changes that were not planned in each of %d clusters", nodes, tries)
		}
	}
}

// onlyPlannedChanges puts a key after each planned change of a new cluster, compares its
// revision with the one before, and reports false at the first change that was not planned.
func onlyPlannedChanges(t *testing.T, nodes int) bool {
	t.Helper()
	// A request for numbers that comes too late for its leader takes some for nothing.
	const few = 10
	c := newCluster(t, nodes, "--initial-splits", "b,c,d")
	c.start(c.machines...)
	defer c.stop(c.machines...)
	var last int64
	var term uint64
	put := func(after string) (planned bool) {
		c.put("c/1", after)
		resp, err := c.leader("c/1").router.Range(t.Context(), &pb.RangeRequest{Key: []byte("c/1")})
		check(t, err)
		rev, now := resp.Kvs[0].ModRevision, c.systemTerm()
		planned = last == 0 || now <= term+1
		switch {
		case last == 0:
		case rev <= last:
			t.Errorf("%d nodes, after %s: revision %d follows %d", nodes, after, rev, last)
		case !planned:
			t.Logf("%d nodes, after %s: an election that was not planned", nodes, after)
		case rev > last+few:
			t.Errorf("%d nodes, after %s: revision %d follows %d", nodes, after, rev, last)
		}
		last, term = rev, now
		return planned
	}
	oracle := func() (led *machine) {
		until(t, "a leader of the system shard", func() bool {
			for _, m := range c.machines {
				if m.node != nil && m.node.cluster.Replica().Serving() != 0 {
					led = m
				}
			}
			return led != nil
		})
		return led
	}
	put("the start")
	if nodes > 1 {
		from := oracle()
		for _, m := range c.machines {
			if m != from {
				check(t, maintenance{routed: from.node.routed}.MoveLeader(t.Context(), m.node.cluster.MemberID()))
				break
			}
		}
		if !put("MoveLeader") {
			return false
		}
	}
	for range 2 {
		m := oracle()
		c.stop(m)
		if nodes > 1 && !put("a stop") {
			return false
		}
		c.start(m)
		if !put("a start") {
			return false
		}
	}
	return true
}

// systemTerm returns the newest term of the system shard that a node knows.
func (c *cluster) systemTerm() (term uint64) {
	for _, m := range c.machines {
		if m.node != nil {
			term = max(term, m.node.cluster.Replica().Leader().Term)
		}
	}
	return term
}
