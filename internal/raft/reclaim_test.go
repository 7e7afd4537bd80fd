package raft

import "testing"

// A reshard can wipe a replica after ReclaimLog has listed it.
func TestReclaimIgnoresAStoppedReplica(t *testing.T) {
	c := newCluster(t, 1)
	defer c.close()
	nd, _ := c.leader(0)
	if err := nd.host.Stop(nd.r); err != nil {
		t.Fatal(err)
	}
	if err := nd.r.reclaimLog(t.Context()); err != nil {
		t.Error(err)
	}
}
