package health

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/system"
)

// healthy returns a survey of n1 to n5, of which the first three hold shard 2. Replica IDs equal node IDs.
func healthy() Survey {
	s := Survey{Self: 1, Probes: map[uint64]Probe{}, State: &system.State{
		Nodes: map[uint64]system.NodeRecord{}, Map: shardmap.FirstMap(nil), Placement: system.PlacementRecord{Factor: 3, HadFactor: true},
		System: system.ShardRecord{ID: 1, Replicas: map[uint64]uint64{}}, Shards: map[uint64]system.ShardRecord{2: {ID: 2, Replicas: map[uint64]uint64{}}},
	}}
	for n := uint64(1); n <= 5; n++ {
		s.State.Nodes[n] = system.NodeRecord{ID: n, Name: fmt.Sprint("n", n), DataDirID: "i"}
		s.Probes[n] = Probe{Replicas: map[uint64]Replica{}}
		hold(s, 1, n, 1, 2, 3, 4, 5)
		if n <= 3 {
			hold(s, 2, n, 1, 2, 3)
		}
	}
	return s
}

func hold(s Survey, shard, node uint64, voters ...uint64) {
	s.State.Shard(shard).Replicas[node] = node
	s.Probes[node].Replicas[shard] = Replica{ID: node, Applied: 1e6, Confirmed: true, Voters: voters, Version: 1}
}

func down(nodes ...uint64) func(Survey) {
	return func(s Survey) {
		for _, n := range nodes {
			delete(s.Probes, n)
		}
	}
}

func TestCheck(t *testing.T) {
	for name, c := range map[string]struct {
		change func(Survey)
		stop   []uint64
		ok     bool
		text   string
	}{
		"healthy":              {down(), nil, true, ""},
		"one down":             {down(3), nil, false, "shard 2: under-replicated, with 2 of 3"},
		"lost quorum":          {down(2, 3), nil, false, "start n2,n3;"},
		"removable":            {down(3), nil, false, `replace it or run latchkey member remove n3"`},
		"no quorum to remove":  {down(3, 4, 5), nil, false, "if it is lost, restore the quorum first"},
		"no quorum to drain":   {down(2, 3), nil, false, "if it is lost, restore the quorum first"},
		"needed by the factor": {func(s Survey) { down(3)(s); s.State.Placement.Factor = 5 }, nil, false, "remove n3 after you add a node"},
		"paused":               {func(s Survey) { down(3)(s); s.State.Placement.Paused = true }, nil, false, "resume placement, then replace"},
		"stop the dead node":   {down(3), []uint64{3}, true, ""},
		"stop another":         {down(3), []uint64{4}, true, ""},
		"stop its partner":     {down(3), []uint64{2}, false, "first get n3 running"},
		"stop two":             {down(), []uint64{2, 3}, false, "stop fewer nodes"},
		"system shard":         {down(4, 5), []uint64{2}, false, "the system shard: no quorum without n2"},
		"behind":               {func(s Survey) { s.Probes[3].Replicas[2] = Replica{ID: 3, Applied: 1e6} }, []uint64{2}, false, "first get n3"},
		"stale":                {func(s Survey) { delete(s.Probes[1].Replicas, 1) }, []uint64{5}, false, "n1 cannot confirm"},
		"stopping": {func(s Survey) {
			s.Probes[3] = Probe{Unfit: "is shutting down", Replicas: s.Probes[3].Replicas}
		}, []uint64{2}, false, "n3 is shutting down"},
		"detour": {func(s Survey) {
			s.Probes[3] = Probe{Unlinked: []uint64{1}, Replicas: s.Probes[3].Replicas}
		}, []uint64{2}, false, "links between n1,n3"},
		"not promoted yet": {func(s Survey) {
			for n := range uint64(3) {
				hold(s, 2, n+1, 1, 2)
			}
		}, []uint64{2}, false, "with 1 of 2 voters left"},
		"about to be promoted": {func(s Survey) { hold(s, 2, 4, 1, 2, 3) }, []uint64{3, 4}, false, "wait for the running move"},
		"alarm": {func(s Survey) {
			s.State.Alarms = []system.AlarmRecord{{Member: 2, Type: pb.AlarmType_NOSPACE}}
		}, nil, false, "n2 has raised the NOSPACE alarm"},
		"zone": {func(s Survey) {
			for id, n := range s.State.Nodes {
				n.Zone = "aabbc"[id-1 : id]
				s.State.Nodes[id] = n
			}
		}, nil, true, `"shard 2: no quorum if zone a fails, which has 2 of 3 voters (n1,n2)`},
	} {
		s := healthy()
		c.change(s)
		if got := Check(s, c.stop); got.GetOk() != c.ok || !strings.Contains(got.String(), c.text) {
			t.Errorf("%s: want %v and %q, got %v", name, c.ok, c.text, got)
		}
	}
}

// An operator lowers the factor to replace a node, and can forget to raise it again.
func TestFactorThatSurvivesNoFailureIsAWarning(t *testing.T) {
	for _, c := range []struct {
		factor, draining int
		want             bool
	}{{0, 0, false}, {1, 0, true}, {2, 0, true}, {3, 0, false}, {2, 2, true}, {2, 3, false}} {
		s := healthy()
		s.State.Placement.Factor = c.factor
		for id := uint64(5); id > uint64(5-c.draining); id-- {
			n := s.State.Nodes[id]
			n.Draining = true
			s.State.Nodes[id] = n
		}
		warnings := fmt.Sprint(Check(s, nil).GetWarnings())
		if got := strings.Contains(warnings, "--replication-factor 3"); got != c.want {
			t.Errorf("%+v: got the warnings %s", c, warnings)
		}
	}
}

func TestReplacedMemberIsAwaited(t *testing.T) {
	s := healthy()
	s.State.Nodes[3] = system.NodeRecord{ID: 3, Name: "n3-replaced", DataDirID: "i", Leaving: true, Replaced: true}
	down(3)(s)
	if text := Check(s, nil).String(); strings.Contains(text, "get n3") || !strings.Contains(text, "are restored") {
		t.Error(text)
	}
}
