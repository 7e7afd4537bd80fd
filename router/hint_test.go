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

// hinting is a cluster of four nodes whose first shard is on the nodes 1 to 3. Node 1 leads it.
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
	followers := []*reports.FollowerReport{{Node: 2, Match: 1 << 20, Responsive: true}, {Node: 3, Match: 1 << 20, Responsive: true}}
	h.reports[1].Shards = []*reports.ShardReport{{Id: id, Term: 1, Applied: 1 << 20, Followers: followers}}
	return h
}

// hints returns the nodes that node 4 names to many clients.
func (h *hinting) hints(t *testing.T) []uint64 {
	t.Helper()
	r := gatewayOf(t, h.state)
	r.self = 4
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

func TestHintsSpreadClientsOverHealthyReplicas(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*hinting)
		want   []uint64
	}{
		"healthy":      {func(*hinting) {}, []uint64{1, 2, 3}},
		"no report":    {func(h *hinting) { h.reports[1].Shards = nil }, []uint64{0}},
		"frozen":       {func(h *hinting) { h.reports[1].Shards[0].Followers[1].Responsive = false }, []uint64{1, 2}},
		"slow":         {func(h *hinting) { h.reports[3].Epoch = 0 }, []uint64{1, 2}},
		"leaving":      {func(h *hinting) { h.state.Nodes[3] = system.NodeRecord{ID: 3, DataDirID: "d", Leaving: true} }, []uint64{1, 2}},
		"another zone": {func(h *hinting) { h.state.Nodes[3] = system.NodeRecord{ID: 3, DataDirID: "d", Zone: "far"} }, []uint64{1, 2}},
		"lagging":      {func(h *hinting) { h.reports[1].Shards[0].Followers[1].Match = 1 }, []uint64{1, 2}},
	} {
		h := newHinting()
		tc.change(h)
		if got := h.hints(t); !slices.Equal(got, tc.want) {
			t.Errorf("%s: the node names %v, want %v", name, got, tc.want)
		}
	}
}
