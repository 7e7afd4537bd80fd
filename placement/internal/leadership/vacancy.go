package leadership

import (
	"cmp"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// vacancy is the evidence that a shard has no leader. It has no health or load, because nodes that disagreed about those
// would split the vote.
type vacancy struct {
	shardID uint64
	// voters are nodes, in the same order on all nodes.
	voters []uint64
	// lost is the failed node that led the shard. If it is 0, the evidence is standings: the responses to polls, by node.
	lost      uint64
	standings map[uint64]raft.Standing
}

// candidates returns the nodes that may campaign, best first, or none if the evidence is insufficient. It is a pure function.
func (v vacancy) candidates() []uint64 {
	if v.lost != 0 {
		return rotate(v.shardID, slices.DeleteFunc(slices.Clone(v.voters), func(node uint64) bool { return node == v.lost }))
	}
	idle := func(node uint64) bool { return v.standings[node].Idle }
	for node := range v.standings {
		if !idle(node) {
			return nil
		}
	}
	if !Majority(v.voters, idle) {
		return nil
	}
	nodes := slices.DeleteFunc(rotate(v.shardID, v.voters), func(node uint64) bool { return !idle(node) })
	slices.SortStableFunc(nodes, func(a, b uint64) int {
		x, y := v.standings[a], v.standings[b]
		return cmp.Or(cmp.Compare(y.LogTerm, x.LogTerm), cmp.Compare(y.LogIndex, x.LogIndex))
	})
	return nodes
}

// term returns the highest term in the standings.
func (v vacancy) term() (term uint64) {
	for _, s := range v.standings {
		term = max(term, s.Term)
	}
	return term
}

// rotate returns a copy of voters that begins at a position that depends on the shard, which spreads the leaders.
// Invariant: all releases use this order, because another would split the vote during an upgrade.
func rotate[T any](shardID uint64, voters []T) []T {
	if len(voters) == 0 {
		return nil
	}
	first := shardID % uint64(len(voters))
	return slices.Concat(voters[first:], voters[:first])
}

// Majority reports whether counts holds for more than half of the voters.
func Majority(voters []uint64, counts func(node uint64) bool) bool {
	n := 0
	for _, node := range voters {
		if counts(node) {
			n++
		}
	}
	return 2*n > len(voters)
}
