package leadership

import (
	"cmp"
	"slices"

	"github.com/latchkey-db/latchkey/router/reports"
)

// reason says why a shard may get another leader.
type reason int

const (
	// departure: the leader must give up the shard.
	departure reason = iota
	// slowness: the leader has a slow disk or slow links.
	slowness
	// improvement: another voter has more disk space, or is preferred.
	improvement
	// imbalance: the leader leads too many shards.
	imbalance
)

// shardLoad is the load of leading one data shard. The oracle counts 1, so it only breaks ties.
const shardLoad = 2

// voter describes a node that could lead a shard.
type voter struct {
	node uint64
	reports.Condition
	// known says that Condition is recent.
	known    bool
	draining bool
	// declined says that the node recently failed to take over a shard.
	declined bool
	// rank is the position in the leader preference. Without a preference, it is 0 and no node is distrusted or unfit.
	rank              int
	distrusted, unfit bool
	load              int

	// caughtUp, responsive and steady are the leader's view of the node's replica.
	caughtUp, responsive, steady bool
	// fast says that the node is much faster than a slow leader.
	fast bool
}

// shardView is the input of successors.
type shardView struct {
	id     uint64
	leader voter
	// others are the remaining voters, in rising order of their IDs.
	others []voter
	// moving says that a replica is being moved. A transfer would restart its snapshot.
	moving bool
}

// successors returns the nodes that may take over a shard for a reason, best first. It is a pure function.
func successors(s shardView, why reason) (nodes []uint64) {
	ranked := rotate(s.id, s.others)
	slices.SortStableFunc(ranked, compare)
	for _, v := range ranked {
		if s.admits(v, why) {
			nodes = append(nodes, v.node)
		}
	}
	if why == slowness && 2*len(nodes) <= len(s.others)+1 {
		return nil // the election would need the slow node
	}
	return nodes
}

// compare orders voters from the best leader to the worst.
func compare(a, b voter) int {
	return cmp.Or(
		falseFirst(a.Slow(), b.Slow()),
		cmp.Compare(a.Space, b.Space),
		falseFirst(a.declined, b.declined),
		falseFirst(a.draining, b.draining),
		falseFirst(a.distrusted, b.distrusted),
		cmp.Compare(a.rank, b.rank),
		cmp.Compare(a.load, b.load),
	)
}

// admits reports whether a reason justifies moving the leadership to v.
func (s shardView) admits(v voter, why reason) bool {
	ready := v.caughtUp && v.responsive && !v.declined && !v.Slow()
	desirable := ready && !s.moving && !v.Impaired() && !v.draining && !v.distrusted
	switch why {
	case departure:
		return true
	case slowness:
		// A slow leader sends heartbeats too rarely to assess a follower by its silence.
		return v.fast && v.caughtUp
	case improvement:
		// The leader's own probation must not count: its peers may already trust it, and would return the shard.
		preferred := desirable && (s.leader.unfit || v.rank < s.leader.rank)
		roomier := ready && v.known && v.Space < s.leader.Space
		return preferred || roomier
	case imbalance:
		// v must end up with less load than the leader has now, so that no shard passes back and forth.
		return desirable && v.steady && v.rank == s.leader.rank && v.load+shardLoad < s.leader.load
	}
	return false
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
