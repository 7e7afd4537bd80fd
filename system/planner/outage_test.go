package planner

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// outages take a node away, and then bring it or another one back.
var outages = []struct {
	name       string
	begin, end func(m *model, node uint64)
}{
	{"dead and back", (*model).kill, (*model).restore},
	{"dead and replaced", (*model).kill, (*model).replace},
	{"drained and back", func(m *model, node uint64) { m.drain(node) }, (*model).restore},
	{"drained and replaced", func(m *model, node uint64) { m.drain(node) }, (*model).replace},
}

func (m *model) kill(node uint64) { m.down(node, true) }

func (m *model) restore(node uint64) {
	n := m.Node(node)
	n.Up, n.Eligible, n.Dead, n.Draining = true, true, false, false
	m.heal()
}

func (m *model) replace(node uint64) {
	m.Nodes = slices.DeleteFunc(cluster(len(m.Nodes)+1).Nodes, func(n Node) bool { return n.ID == node })
}

// regroup settles the cluster and counts the steps. It fails if fewer nodes hold replicas after a round than before it.
func (m *model) regroup() int {
	holders := func() (nodes []uint64) {
		for _, s := range m.Shards {
			nodes = append(nodes, without(s.StoringNodes, nodes)...)
		}
		return nodes
	}
	start := len(m.steps)
	for busy := true; busy; {
		before := holders()
		if busy = m.round(); len(holders()) < len(before) || len(m.steps)-start > 50 {
			m.t.Fatalf("the replicas went from %v to %v in %q, after %q", before, holders(), m.steps[start:], m.steps[:start])
		}
	}
	return len(m.steps) - start
}

// eachOutage runs a test after each kind of outage of each node. The outage is shorter or longer than a move is recent.
func eachOutage(t *testing.T, nodes int, loads []float64, prepare, test func(m *model)) {
	t.Helper()
	for _, outage := range outages {
		for node := range uint64(nodes) {
			for _, long := range []bool{false, true} {
				t.Run(fmt.Sprintf("%d nodes, n%d %s, long %v", nodes, node+1, outage.name, long), func(t *testing.T) {
					for seed := range uint64(4) {
						m := loadedModel(t, seed, nodes, loads)
						prepare(m)
						outage.begin(m, node+1)
						if m.settle(); long {
							m.converge()
						}
						outage.end(m, node+1)
						test(m)
					}
				})
			}
		}
	}
}

func TestOneShardPerGroupIsRestoredAfterAnOutage(t *testing.T) {
	for _, nodes := range []int{6, 9} {
		// The cluster grows from one shard, so that its shards have earlier moves.
		eachOutage(t, nodes, []float64{40000}, (*model).settle, func(m *model) {
			// A drain may be meant to last, so placement splits and merges for the remaining groups.
			most := 1
			if strings.Contains(m.t.Name(), "drained") && (m.splits >= nodes/3 || m.merges > 0) {
				most = nodes
			}
			if steps := m.regroup(); steps > most || most == 1 && len(m.Shards) != nodes/3 {
				m.t.Fatalf("%d shards after the last %d of the steps %q", len(m.Shards), steps, m.steps)
			}
			m.check()
			m.wantEven(evenLimit)
			m.converge()
			m.wantEven(evenLimit)
			m.wantShards(nodes / 3)
		})
	}
}

func TestManualShardsReturnAfterAnOutage(t *testing.T) {
	for _, nodes := range []int{6, 9} {
		for perGroup := 1; perGroup <= 2; perGroup++ {
			eachOutage(t, nodes, slices.Repeat([]float64{5000}, perGroup*nodes/3), func(m *model) { m.Auto = false }, func(m *model) {
				away := len(m.steps)
				if moves := m.regroup(); moves > away {
					m.t.Fatalf("%d moves undo %d in %q", moves, away, m.steps)
				}
				m.check()
				m.wantEven(1.01)
			})
		}
	}
}
