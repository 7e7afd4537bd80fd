package bootstrap

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/peer"
)

func TestNewNodesFormNoTwin(t *testing.T) {
	for _, test := range []struct {
		name     string
		from, to int
		// old and fresh change each node of the cluster, and each new node.
		old, fresh func(*node)
		text       string
	}{
		{name: "one to three", from: 1, to: 3},
		{name: "three to seven", from: 3, to: 7},
		{name: "an earlier release", from: 1, to: 3, old: func(n *node) { n.released = true }},
		{name: "no cluster in the state yet", from: 1, to: 3, old: func(n *node) { n.cluster = 0 }},
		{name: "restored", from: 1, to: 3, old: func(n *node) { n.salt = "backup" }, text: "after a restore"},
		{name: "restored and still starting", from: 1, to: 3, old: func(n *node) { n.salt, n.cluster = "backup", 0 }},
		{name: "migrated", from: 1, to: 3, old: func(n *node) { n.token = "migrated" }},
		{name: "new nodes restored", from: 1, to: 3, fresh: func(n *node) { n.salt = "backup" }, text: "an empty data directory"},
		{name: "new node restored alone", from: 1, to: 2, fresh: func(n *node) { n.salt, n.others, n.initial = "backup", n.initial[:1], n.initial[1:] }},
		{name: "a member that joined", from: 1, to: 3, fresh: func(n *node) {
			listed := &node{Member: n.initial[0].Member}
			listed.ID = 99
			n.initial = append([]*node{listed}, n.initial[1:]...)
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			nodes := newNodes(t, test.to)
			old, fresh := nodes[:test.from], nodes[test.from:]
			for _, n := range old {
				if n.initial, n.cluster = old, 77; test.old != nil {
					test.old(n)
				}
				n.start()
			}
			for _, n := range fresh {
				if test.fresh != nil {
					test.fresh(n)
				}
			}
			begin(fresh...).end(ErrRefused,
				"n1 at "+old[0].PeerURLs[0], "belongs to another cluster", "etcdctl member add", "--initial-cluster-state=existing", test.text)
		})
	}
}

func TestMajorityStarts(t *testing.T) {
	for name, third := range map[string]func(n *node){
		"never starts":      func(*node) {},
		"has another token": func(n *node) { n.token = "other"; establish(n) },
		"hangs":             func(n *node) { n.pause(); n.start() },
		"leads to n1":       func(n *node) { n.PeerURLs = n.initial[0].PeerURLs },
		"is restored otherwise": func(n *node) {
			n.initial[0].salt, n.initial[1].salt, n.salt = "backup", "backup", "other"
			n.start()
		},
	} {
		t.Run("the third node "+name, func(t *testing.T) {
			nodes := newNodes(t, 3)
			nodes[0].timeout, nodes[1].timeout = 100*time.Millisecond, 100*time.Millisecond
			third(nodes[2])
			begin(nodes[:2]...).end(nil)
		})
	}
}

func TestUnlistedClusterIsIgnored(t *testing.T) {
	nodes := newNodes(t, 3)
	establish(nodes[0])
	nodes[1].initial, nodes[2].initial = nodes[1:], nodes[1:]
	begin(nodes[1:]...).end(nil)
}

// One member's word is enough, although another hangs and an unrelated cluster uses a third one's address.
func TestInitialMemberStartsLate(t *testing.T) {
	for _, released := range []bool{false, true} {
		nodes := newNodes(t, 5)
		nodes[0].cluster, nodes[0].released = 5, released
		nodes[0].start()
		nodes[1].pause()
		nodes[1].start()
		establish(nodes[2])
		begin(nodes[4]).end(nil)
	}
}

// The list numbers the replicas, so a late member with another list could take another member's replica ID.
func TestLateMemberNeedsTheInitialList(t *testing.T) {
	nodes := newNodes(t, 4)
	nodes[0].initial, nodes[0].cluster = nodes[:3], 5
	nodes[0].start()
	late := nodes[2]
	begin(late).end(ErrRefused, "has other initial members", "the original --initial-cluster")
	late.initial = nodes[:3]
	begin(late).end(nil)
}

// Two of three members return with empty directories.
func TestRejectedMajorityFormsNoTwin(t *testing.T) {
	for rejection, want := range map[error]error{peer.ErrBarred: ErrRefused, peer.ErrRemoved: peer.ErrRemoved} {
		nodes := newNodes(t, 3)
		nodes[0].cluster, nodes[0].rejects = 5, rejection
		nodes[0].start()
		begin(nodes[1:]...).end(want, rejection.Error())
		nodes[0].stop()
		c := begin(nodes[1:]...)
		c.waitUntil(c.held)
	}
}

// A refused node stays refused while the cluster is down, and holds back a majority that was never refused.
func TestRefusalOutlastsRestarts(t *testing.T) {
	for _, salt := range []string{"", "backup"} {
		nodes := newNodes(t, 5)
		for _, n := range nodes[1:] {
			n.salt = salt
		}
		establish(nodes[0])
		begin(nodes[1]).end(ErrRefused)
		nodes[0].stop()
		c := begin(nodes[1:]...)
		c.waitUntil(c.held)
		nodes[0].start()
		c.end(ErrRefused, "belongs to another cluster")
	}
}

func TestRefusalEnds(t *testing.T) {
	refused := func() []*node {
		nodes := newNodes(t, 3)
		establish(nodes[0])
		begin(nodes[1:]...).end(ErrRefused)
		nodes[0].stop()
		return nodes
	}
	// The peer is emptied and starts with the others.
	nodes := refused()
	nodes[0].fs, nodes[0].initial, nodes[0].cluster = vfs.NewMem(), nodes, 0
	begin(nodes...).end(nil)
	// The peer is no longer listed.
	nodes = refused()[1:]
	nodes[0].initial, nodes[1].initial = nodes, nodes
	begin(nodes...).end(nil)
}

// The node's mesh can see a permanent rejection before the probes do, and then ends the start.
func TestRejectionOfTheMeshIsRecorded(t *testing.T) {
	nodes := newNodes(t, 3)
	c := begin(nodes[1])
	c.cancel(fmt.Errorf("%w: %w", ErrRefused, &peer.RefusedError{Node: 1, Kind: peer.RefusedBarred, Proved: true}))
	c.end(ErrRefused)
	c = begin(nodes[1:]...)
	c.waitUntil(c.held)
}

func TestPausedPeerIsAwaited(t *testing.T) {
	nodes := newNodes(t, 3)
	resume := nodes[0].pause()
	establish(nodes[0])
	c := begin(nodes[1:]...)
	c.waitUntil(func() bool { return nodes[1].accepted.Load() >= 3 && nodes[2].accepted.Load() >= 3 }) // they have probed each other
	resume()
	c.end(ErrRefused)
}

// A minority keeps probing, and so finds a cluster that was down at its start.
func TestMinorityKeepsProbing(t *testing.T) {
	nodes := newNodes(t, 5)
	c := begin(nodes[1:3]...)
	c.waitUntil(func() bool { return nodes[1].accepted.Load() > 6 && nodes[2].accepted.Load() > 6 }) // more than two rounds
	establish(nodes[0])
	c.end(ErrRefused)
}

func TestCheckEnds(t *testing.T) {
	nodes := newNodes(t, 3)
	stopped := errors.New("stopped")
	c := begin(nodes[1])
	c.cancel(stopped)
	c.end(stopped)
	// An initialized directory is not checked.
	must(t, nodes[1].dir.Finish())
	establish(nodes[0])
	begin(nodes[1]).end(nil)
}

func TestHasTwin(t *testing.T) {
	nodes := newNodes(t, 6)
	nodes[1].salt, nodes[2].token = "backup", "other"
	establish(nodes[:3]...)
	nodes[3].start()
	self := nodes[5]
	self.start()
	for i, want := range []bool{true, true, false, false, false} {
		if got := self.guard.HasTwin(t.Context(), nodes[i].PeerURLs, 5); got != want {
			t.Errorf("%s: %v", nodes[i].Name, got)
		}
	}
	if self.guard.HasTwin(t.Context(), nodes[0].PeerURLs, nodes[0].cluster) {
		t.Error("a member of the same cluster counts as a twin")
	}
}

// A peer that starts during a round counts in that round, so a peer that hangs delays a start only once.
func TestRoundProbesAgain(t *testing.T) {
	nodes := newNodes(t, 5)
	nodes[0].pause()
	nodes[0].start()
	member := nodes[1]
	member.token = "other"
	member.start()
	c := begin(nodes[4])
	c.waitUntil(func() bool { return member.accepted.Load() >= 2 }) // one probe per join secret
	member.stop()
	member.token, member.cluster = "token", 5
	member.start()
	c.end(nil)
}

// The peer's list may be the wrong one, and then it has no cluster to join.
func TestNewNodesWithDifferentLists(t *testing.T) {
	nodes := newNodes(t, 4)
	nodes[0].initial, nodes[1].initial, nodes[2].initial = nodes[:3], nodes[:3], []*node{nodes[0], nodes[2], nodes[3]}
	nodes[2].start()
	begin(nodes[:2]...).end(ErrRefused, "n3 at", "give all nodes the same --initial-cluster")
	nodes[2].initial = nodes[:3]
	begin(nodes[:3]...).end(nil)
}

// An operator who only empties the restored directories would start a cluster without the backup.
func TestHeldRestoreSaysToRestoreAgain(t *testing.T) {
	nodes := newNodes(t, 3)
	nodes[1].salt, nodes[2].salt = "backup", "backup"
	establish(nodes[0])
	begin(nodes[1:]...).end(ErrRefused)
	nodes[0].stop()
	c := begin(nodes[1:]...)
	c.waitUntil(c.held)
	if line := *nodes[1].held.Load(); !strings.Contains(line, "restore them again") {
		t.Errorf("the log says %s", line)
	}
}
