package leadership

import (
	"maps"
	"sync"
)

// These constants count polls, which are an election timeout apart.
const (
	// firstProbation is how long a node without relapses must be fit before it receives leaderships.
	firstProbation = 2
	// relapseProbation applies after one relapse, and doubles with each further one.
	relapseProbation = 10
	// unfitAfter is how many polls in a row a node must fail to count as unfit. One lost call proves nothing.
	unfitAfter = 3
	// forgiveAfter is how long a node must be fit for its relapses to be forgotten.
	forgiveAfter = 1800
)

// maxRelapses bounds the probation at 640 polls.
const maxRelapses = 7

// standing is the history of one node's fitness.
type standing struct {
	epoch int64
	// fit counts the successful polls of this probation and since, and missed the failed polls in a row.
	fit, missed int
	relapses    int
}

// proven reports whether the node has completed its probation.
func (s standing) proven() bool { return s.fit >= s.probation() }

// probation returns the length of the node's probation in polls.
func (s standing) probation() int {
	if s.relapses == 0 {
		return firstProbation
	}
	return relapseProbation << (s.relapses - 1)
}

// failed restarts the probation. It is a relapse only if the node could attract leaders, so one outage counts once.
func (s standing) failed() standing {
	if s.proven() {
		s.relapses = min(s.relapses+1, maxRelapses)
	}
	s.fit = 0
	return s
}

// polled adds one result of Config.Fitness.
func (s standing) polled(epoch int64) standing {
	if epoch == 0 {
		if s.missed++; s.missed >= unfitAfter {
			return s.failed()
		}
		return s
	}
	if epoch != s.epoch {
		s = s.failed()
	}
	s.epoch, s.missed = epoch, 0
	if s.fit++; s.fit >= forgiveAfter {
		s.relapses = 0
	}
	return s
}

func (s standing) trusted() bool { return s.missed == 0 && s.proven() }

// trust holds the standings of all nodes under one preference.
type trust struct {
	mu sync.Mutex
	// preference and nodes are protected by mu.
	preference string
	nodes      map[uint64]standing
}

// retain forgets the nodes that are no longer members, and all nodes if the preference has changed.
func (t *trust) retain(preference string, member func(node uint64) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.nodes, func(node uint64, _ standing) bool { return preference != t.preference || !member(node) })
	t.preference = preference
}

func (t *trust) update(node uint64, change func(standing) standing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.nodes == nil {
		t.nodes = make(map[uint64]standing)
	}
	t.nodes[node] = change(t.nodes[node])
}

func (t *trust) of(node uint64) standing {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes[node]
}
