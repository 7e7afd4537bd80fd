package planner

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// model carries out plans on a cluster, with moves that take a random number of rounds.
type model struct {
	*Cluster

	t      *testing.T
	rnd    *rand.Rand
	nextID uint64
	steps  []string
	// splits and merges count those among the steps.
	splits, merges int
}

func randomModel(t *testing.T, seed uint64) *model {
	t.Helper()
	rnd := rand.New(rand.NewPCG(seed, 0))
	nodes := 3 + rnd.IntN(10)
	m := &model{Cluster: cluster(nodes), t: t, rnd: rnd, nextID: 100}
	m.Factor, m.Auto = min([]int{1, 2, 3, 3, 3, 3, 5}[rnd.IntN(7)], nodes), rnd.IntN(2) == 0
	if zones := rnd.IntN(5); zones > 1 {
		for i := range m.Nodes {
			m.Nodes[i].Zone = fmt.Sprint("z", rnd.IntN(zones))
		}
	}
	old := 1 + rnd.IntN(nodes) // the other nodes are new
	for i := range 1 + rnd.IntN(12) {
		s := Shard{ID: uint64(i + 2), Start: []byte{byte(i)}, AutoSplit: rnd.IntN(2) == 0, Measured: true, Observed: true, LoadKey: []byte("k"), SizeKey: []byte("k")}
		for _, n := range rnd.Perm(old)[:min(old, max(1, m.Factor-1+rnd.IntN(3)))] {
			s.StoringNodes = replaced(s.StoringNodes, 0, uint64(n+1))
		}
		s.Load, s.Bytes = float64(rnd.IntN(2)*rnd.IntN(5000)), int64(rnd.IntN(2)*rnd.IntN(2<<20))
		s.Peak = s.Load
		if rnd.IntN(4) > 0 {
			s.Cuts = m.sample()
		}
		m.Shards = append(m.Shards, s)
	}
	m.heal()
	return m
}

// sample returns cuts with the error of a real sample. A cut's key is its true share, in 256ths.
func (m *model) sample() (cuts []Cut) {
	for i := 1.0; i < 24; i++ {
		share := i / 24
		actual := share + m.rnd.NormFloat64()*math.Sqrt(share*(1-share)/1024)
		cuts = append(cuts, Cut{Key: []byte{0, byte(min(max(actual*256, 1), 255))}, Share: share})
	}
	return cuts
}

// disturb drains or kills a node if the cluster can do without it.
func (m *model) disturb() {
	up := m.up()
	node := up[m.rnd.IntN(len(up))]
	switch {
	case len(up) <= m.Factor:
	case m.Factor > 2 && m.rnd.IntN(2) == 0:
		m.down(node, true)
	default:
		m.drain(node)
	}
}

// round plans once and reports whether anything is left to do.
func (m *model) round() bool {
	plan, busy := Make(m.Cluster), false
	m.Previous = plan.Copysets
	for i := range m.Shards {
		m.Shards[i].Needed = m.Shards[i].Needed || slices.Contains(plan.Needed, m.Shards[i].ID)
	}
	for _, step := range plan.Steps {
		if step.Reason == "" {
			m.t.Fatalf("%+v has no reason", step)
		}
		if step.Wait == "" {
			m.steps, busy = append(m.steps, describe(Plan{Steps: []Step{step}})), true
			m.take(step)
		}
	}
	for i := range m.Shards {
		if s := &m.Shards[i]; s.Move.Running {
			if busy = true; m.rnd.IntN(2) == 0 {
				s.StoringNodes, s.Move.Running = s.after(), false
			}
		}
	}
	m.heal()
	if i := slices.IndexFunc(m.Shards, func(s Shard) bool { return s.Leader == 0 }); i >= 0 {
		m.t.Fatalf("shard %d has lost its quorum after %q", m.Shards[i].ID, m.steps)
	}
	return busy
}

func (m *model) take(step Step) {
	i := slices.IndexFunc(m.Shards, func(s Shard) bool { return s.ID == step.Shard })
	s := &m.Shards[i]
	if s.Move.Running {
		m.t.Fatalf("%+v is for a shard that is moving", step)
	}
	switch step.Action {
	case MoveReplica:
		valid := (step.From == 0 || slices.Contains(s.StoringNodes, step.From)) && (step.To == 0 && len(s.StoringNodes) > m.Factor ||
			m.Node(step.To).usable() && !slices.Contains(s.StoringNodes, step.To))
		if !valid {
			m.t.Fatalf("%+v is invalid for the holders %v", step, s.StoringNodes)
		}
		s.Move = Move{From: step.From, To: step.To, Running: true, Recent: true}
	case Split:
		left, right, share := *s, *s, 0.25+m.rnd.Float64()/2
		if len(step.Key) == 2 {
			share = float64(step.Key[1]) / 256
		}
		m.splits++
		left.Load, left.Bytes = s.Load*share, int64(float64(s.Bytes)*share)
		right.Load, right.Bytes, right.AutoSplit = s.Load-left.Load, s.Bytes-left.Bytes, true
		m.Shards = slices.Replace(m.Shards, i, i+1, m.born(left), m.born(right))
	case Merge:
		merged := m.Shards[i-1]
		if !s.AutoSplit || !slices.Equal(merged.StoringNodes, s.StoringNodes) {
			m.t.Fatalf("%+v merges %+v and %+v", step, merged, s)
		}
		m.merges++
		merged.Load, merged.Bytes = merged.Load+s.Load, merged.Bytes+s.Bytes
		m.Shards = slices.Replace(m.Shards, i-1, i+1, m.born(merged))
	case CancelMove:
		m.t.Fatalf("%+v cancels a healthy move", step)
	}
}

func (m *model) born(s Shard) Shard {
	m.nextID++
	s.ID, s.Move, s.Peak = m.nextID, Move{}, s.Load
	s.Cuts, s.Observed, s.Needed = m.sample(), false, false
	return s
}

// age lets the merge period pass.
func (m *model) age() {
	for i := range m.Shards {
		s := &m.Shards[i]
		s.Move.Recent, s.Observed, s.Needed = false, true, false
	}
}

// converge runs until nothing is planned, even after the bars on reversals have ended.
func (m *model) converge() {
	start := len(m.steps)
	for quiet := 0; quiet < 2; {
		if quiet++; m.round() {
			quiet = 0
		} else {
			m.age()
		}
		if len(m.steps)-start > 6*m.Factor*(len(m.Shards)+12) {
			m.t.Fatalf("no convergence; the last steps are %q", m.steps[len(m.steps)-12:])
		}
	}
}

func (m *model) check() {
	plan := Make(m.Cluster)
	if len(plan.Steps) > 0 {
		m.t.Fatalf("still planned:\n%s", describe(plan))
	}
	p := planning{Cluster: m.Cluster}
	for _, s := range m.Shards {
		copyset := slices.IndexFunc(plan.Copysets, func(set []uint64) bool { return overlap(set, s.StoringNodes) == m.Factor })
		if copyset < 0 || len(s.StoringNodes) != m.Factor || p.crowding(s.StoringNodes) > p.crowding(plan.Copysets[copyset]) {
			m.t.Fatalf("shard %d is on %v, and the copysets are %v", s.ID, s.StoringNodes, plan.Copysets)
		}
	}
}

func TestPlansConverge(t *testing.T) {
	for seed := range uint64(400) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m := randomModel(t, seed)
			for range 2 {
				m.converge()
				m.check()
				if len(m.up()) == len(m.Nodes) {
					m.disturb()
				}
			}
			// Another node takes over as the system leader.
			steps := len(m.steps)
			m.Previous = nil
			m.converge()
			m.check()
			if len(m.steps) > steps {
				t.Errorf("a new driver took the steps %q", m.steps[steps:])
			}
		})
	}
}
