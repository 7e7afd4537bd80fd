package router

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

// hinting is a cluster of four nodes whose first shard is on the nodes 1 to 3. Node 1 leads it, and is saturated.
type hinting struct {
	state   system.State
	reports map[uint64]*reports.Report
}

func newHinting() *hinting {
	id := two[0].Shard
	h := &hinting{reports: make(map[uint64]*reports.Report), state: system.State{
		Cluster: system.ClusterRecord{Version: system.Version}, Nodes: make(map[uint64]system.NodeRecord),
		Shards: map[uint64]system.ShardRecord{id: {ID: id, Replicas: map[uint64]uint64{1: 1, 2: 2, 3: 3}}},
	}}
	for node := uint64(1); node <= 4; node++ {
		h.state.Nodes[node], h.reports[node] = system.NodeRecord{ID: node, DataDirID: "d"}, &reports.Report{Node: node, Epoch: 1}
	}
	h.reports[1].Saturated = true
	followers := []*reports.FollowerReport{{Node: 2, Match: 1 << 20, Responsive: true}, {Node: 3, Match: 1 << 20, Responsive: true}}
	h.reports[1].Shards = []*reports.ShardReport{{Id: id, Term: 1, Applied: 1 << 20, Followers: followers}}
	return h
}

// hints returns the nodes that a node names to many clients.
func (h *hinting) hints(t *testing.T, self uint64) []uint64 {
	t.Helper()
	r := gatewayOf(t, h.state)
	r.self = self
	for _, report := range h.reports {
		encoded, err := proto.Marshal(report)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.reports.Receive(encoded); err != nil {
			t.Fatal(err)
		}
	}
	d := r.routes().shards[two[0].Shard]
	if self == 1 {
		d = leading{d}
	}
	named := make(map[uint64]bool)
	for i := range 200 {
		conn := fmt.Sprint("client", i)
		node := r.entrance(d, conn)
		if again := r.entrance(d, conn); again != node {
			t.Errorf("one client was sent to %d and then to %d", node, again)
		}
		named[node] = true
	}
	return slices.Sorted(maps.Keys(named))
}

// leading is a shard that this node leads.
type leading struct{ dataShard }

func (leading) Serving() uint64 { return 1 }

func TestHintsShareASaturatedLeadersClients(t *testing.T) {
	toLeader, without3 := "[[0] [1] [1] [1]]", "[[0 2] [0] [1 2] [1 2]]"
	for name, tc := range map[string]struct {
		change func(*hinting)
		// want has the hints of the nodes 1 to 4.
		want string
	}{
		"saturated":       {func(*hinting) {}, "[[0 2 3] [0] [0] [1 2 3]]"},
		"not saturated":   {func(h *hinting) { h.reports[1].Saturated = false }, toLeader},
		"no remote shard": {func(h *hinting) { delete(h.state.Nodes, 4) }, toLeader},
		"frozen":          {func(h *hinting) { h.reports[1].Shards[0].Followers[1].Responsive = false }, without3},
		"slow":            {func(h *hinting) { h.reports[3].Epoch = 0 }, without3},
		"leaving":         {func(h *hinting) { h.state.Nodes[3] = system.NodeRecord{ID: 3, DataDirID: "d", Leaving: true} }, without3},
		"another zone":    {func(h *hinting) { h.state.Nodes[3] = system.NodeRecord{ID: 3, DataDirID: "d", Zone: "far"} }, without3},
		"lagging":         {func(h *hinting) { h.reports[1].Shards[0].Followers[1].Match = 1 }, without3},
	} {
		h := newHinting()
		tc.change(h)
		if got := fmt.Sprint([][]uint64{h.hints(t, 1), h.hints(t, 2), h.hints(t, 3), h.hints(t, 4)}); got != tc.want {
			t.Errorf("%s: the nodes name %s, want %s", name, got, tc.want)
		}
	}
}
