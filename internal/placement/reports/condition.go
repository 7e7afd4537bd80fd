package reports

import (
	"time"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/system"
)

// Condition describes a node's disk space and links. The zero value shows no trouble.
type Condition struct {
	Space diskspace.Level
	// LinkLatency is the round trip to a majority of the members, or 0 if it is unknown.
	LinkLatency time.Duration
	// SlowLinks says that LinkLatency is much higher than that of the other members.
	SlowLinks bool
}

// Impaired reports whether the node should lead only as a last resort.
func (c Condition) Impaired() bool { return c.Space != diskspace.Enough || c.SlowLinks }

func conditionOf(r *Report) Condition {
	return Condition{Space: min(diskspace.Level(r.GetSpace()), diskspace.Full), LinkLatency: time.Duration(r.GetLinkLatency()), SlowLinks: r.GetSlowLinks()}
}

// Condition returns a node's condition, or the zero value if it has not reported recently.
func (b *Board) Condition(node uint64) Condition {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.nodes[node].current()
}

func (s sender) current() Condition {
	if time.Since(s.at) >= freshFor {
		return Condition{}
	}
	return s.condition
}

func (b *Board) anyShortLocked() bool {
	for _, s := range b.nodes {
		if s.current().Space != diskspace.Enough {
			return true
		}
	}
	return false
}

// Shortage reports whether any node may be short of disk space. If not, no shard is out of space.
func (b *Board) Shortage() bool { return b.shortage.Load() }

// OutOfSpace reports whether a shard must not grow: it has too few voters with enough space for a quorum, or its
// present quorum depends on a full one.
func (b *Board) OutOfSpace(state *system.State, shardID uint64) bool {
	if !b.Shortage() {
		return false
	}
	voters := state.Holders(shardID)
	report, _ := b.Shard(shardID)
	short, full, others := 0, 0, 0
	for _, node := range voters {
		space := b.Condition(node).Space
		if space != diskspace.Enough {
			short++
		}
		switch {
		case !report.Responsive(node):
		case space == diskspace.Full:
			full++
		default:
			others++
		}
	}
	return short > 0 && 2*short >= len(voters) || full > 0 && 2*others <= len(voters)
}
