package planner

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// eachSeed runs a test on clusters with automatic sharding and the given loads. The shards take turns on the groups.
func eachSeed(t *testing.T, nodes int, loads []float64, test func(m *model)) {
	t.Helper()
	for seed := range uint64(30) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { test(loadedModel(t, seed, nodes, loads)) })
	}
}

func loadedModel(t *testing.T, seed uint64, nodes int, loads []float64) *model {
	t.Helper()
	m := &model{t: t, rnd: rand.New(rand.NewPCG(seed, 1)), nextID: 100}
	var storing [][]uint64
	for i := range loads {
		first := uint64(i%(nodes/3)*3 + 1)
		storing = append(storing, []uint64{first, first + 1, first + 2})
	}
	m.Cluster = cluster(nodes, storing...)
	m.loaded(loads...)
	for i := range m.Shards {
		m.Shards[i].Cuts = m.sample()
	}
	return m
}

// resize adds nodes or drains the last ones.
func (m *model) resize(nodes int) {
	if nodes > len(m.Nodes) {
		m.Nodes = append(m.Nodes, cluster(nodes).Nodes[len(m.Nodes):]...)
	}
	for _, n := range m.Nodes[nodes:] {
		m.drain(n.ID)
	}
}

// settle takes the steps that need no merge period to pass.
func (m *model) settle() {
	for start := len(m.steps); m.round(); {
		if len(m.steps)-start > 200 {
			m.t.Fatalf("no rest; the last steps are %q", m.steps[len(m.steps)-12:])
		}
	}
}

// wantEven checks that every group has load, and that no node has more than some fair shares of it.
func (m *model) wantEven(most float64) {
	m.t.Helper()
	var total float64
	nodes := make(map[uint64]float64)
	for _, s := range m.Shards {
		total += s.Load
		for _, n := range s.StoringNodes {
			nodes[n] += s.Load
		}
	}
	groups := Make(m.Cluster).Copysets
	for _, set := range groups {
		var load float64
		for _, n := range set {
			load = max(load, nodes[n]*float64(len(groups))/total)
		}
		if load == 0 || load > most {
			m.t.Fatalf("the group %v carries %.2f fair shares after %q", set, load, m.steps)
		}
	}
}

func (m *model) wantShards(want int) {
	m.t.Helper()
	if len(m.Shards) != want {
		m.t.Fatalf("%d shards, want %d, after %q", len(m.Shards), want, m.steps)
	}
}

// evenLimit is maxLoad, or the most that two borders at the edge of their tolerance leave between them.
const evenLimit = 1.25

func TestAClusterEndsWithOneShardPerGroup(t *testing.T) {
	for _, sizes := range [][]int{{6}, {9}, {6, 9}, {6, 9, 12}, {7}, {8}, {4, 5, 6, 7, 8, 9}, {11}, {6, 11}, {18}, {15, 18}, {9, 6, 3}} {
		t.Run(fmt.Sprint(sizes), func(t *testing.T) {
			eachSeed(t, 3, []float64{40000}, func(m *model) {
				for _, nodes := range sizes {
					m.resize(nodes)
					m.converge()
					m.check()
					m.wantEven(evenLimit)
					m.wantShards(nodes / 3)
				}
			})
		})
	}
}

// New nodes must not have to wait for a merge.
func TestNewGroupsTakeLoadAtOnce(t *testing.T) {
	for _, test := range []struct {
		sizes  []int
		splits int
	}{{[]int{9}, 2}, {[]int{6, 9}, 3}} {
		t.Run(fmt.Sprint(test.sizes), func(t *testing.T) {
			eachSeed(t, 3, []float64{40000}, func(m *model) {
				for _, nodes := range test.sizes {
					m.resize(nodes)
					m.settle()
					m.wantEven(evenLimit)
				}
				if m.splits != test.splits || m.merges > 0 {
					m.t.Errorf("want %d splits and no merge in %q", test.splits, m.steps)
				}
			})
		})
	}
}

// perNode are the loads of nine shards that came from halving.
var perNode = []float64{5000, 5000, 2500, 2500, 5000, 5000, 5000, 5000, 5000}

func TestOneShardPerNodeIsMergedUnderLoad(t *testing.T) {
	eachSeed(t, 9, perNode, func(m *model) {
		m.settle()
		if m.merges == 0 || len(m.Shards) < 5 {
			m.t.Fatalf("want each shard merged at most once in a merge period: %q", m.steps)
		}
		m.converge()
		m.check()
		m.wantEven(evenLimit)
		m.wantShards(3)
	})
}

func TestAnOperatorsSplitsStay(t *testing.T) {
	eachSeed(t, 9, perNode, func(m *model) {
		m.Shards[1].AutoSplit, m.Shards[8].AutoSplit = false, false
		m.converge() // the model rejects a merge of these borders
		m.check()
		m.wantEven(evenLimit)
		m.wantShards(5)
	})
}

func TestNoiseDoesNotKeepShardsChanging(t *testing.T) {
	eachSeed(t, 9, []float64{40000}, func(m *model) {
		m.converge()
		splits, merges := m.splits, m.merges
		for range 100 {
			before := slices.Clone(m.Shards)
			for i := range m.Shards {
				m.Shards[i].Load *= 0.95 + m.rnd.Float64()/10
				m.Shards[i].Cuts = m.sample()
			}
			m.converge()
			for i := range m.Shards {
				if at := slices.IndexFunc(before, func(s Shard) bool { return s.ID == m.Shards[i].ID }); at >= 0 {
					m.Shards[i].Load = before[at].Load
				}
			}
		}
		// Noise may tip a border that was at its margin.
		if m.splits-splits > 2 || m.merges-merges > 2 {
			m.t.Errorf("noise caused splits and merges: %q", m.steps)
		}
	})
}

// A load that alternates within the merge period needs the borders of both its phases.
func TestAlternatingLoadKeepsItsBorders(t *testing.T) {
	eachSeed(t, 6, []float64{4000, 2000, 2000}, func(m *model) {
		for i := range m.Shards {
			m.Shards[i].Needed = i > 0
		}
		for range 5 {
			m.Shards[0].Load, m.Shards[2].Load = m.Shards[2].Load, m.Shards[0].Load
			m.settle()
			m.wantShards(3)
		}
		m.converge()
		m.wantShards(2)
	})
}
