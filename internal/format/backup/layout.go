package backup

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// Layout describes the shards of the cluster that a backup is from.
type Layout struct {
	// Splits are the split keys, in rising order.
	Splits [][]byte `json:"splits,omitempty"`
	// AutoSplits are the indexes in Splits of the automatic splits, which may be merged automatically.
	AutoSplits []int     `json:"auto_splits,omitempty"`
	Placement  Placement `json:"placement"`
}

// Placement holds the operator's settings from system.PlacementRecord.
type Placement struct {
	Factor     int   `json:"factor,omitempty"`
	Paused     bool  `json:"paused,omitempty"`
	Auto       bool  `json:"auto,omitempty"`
	DeadAfter  int64 `json:"dead_after,omitempty"`
	Window     int64 `json:"window,omitempty"`
	SplitLoad  int64 `json:"split_load,omitempty"`
	SplitBytes int64 `json:"split_bytes,omitempty"`
	// SystemVoters caps the voters of the system shard.
	SystemVoters int `json:"system_voters,omitempty"`
	// PreferredLeaders is set in a restored cluster after its version allows that.
	PreferredLeaders string `json:"preferred_leaders,omitempty"`
}

// Basic returns the settings without the cap on system voters and the leader preference. Those two need
// data directory format 7, and a restored cluster's identity does not depend on them.
func (p *Placement) Basic() Placement {
	basic := *p
	basic.SystemVoters, basic.PreferredLeaders = 0, ""
	return basic
}

// DropUnfitVoterCap removes a cap on the system voters that the factor does not allow, and reports whether it did.
func (p *Placement) DropUnfitVoterCap() bool {
	unfit := p.SystemVoters != 0 && (p.Factor == 0 || p.Factor > p.SystemVoters)
	if unfit {
		p.SystemVoters = 0
	}
	return unfit
}

// Plan is the placement that a restored cluster starts with.
type Plan struct {
	Placement Placement `json:"placement"`
	// AutoSplits is as in Layout.
	AutoSplits []int `json:"auto_splits,omitempty"`
	// StoringNodes are the member IDs of each shard, in key order. It is nil without a replication factor.
	StoringNodes [][]uint64 `json:"holders,omitempty"`
}

// IsZero reports whether the plan is that of a cluster with default settings.
func (p *Plan) IsZero() bool { return p.Placement == Placement{} && len(p.AutoSplits) == 0 }

// Omitted returns the IDs of the shards that a member does not hold.
func (p *Plan) Omitted(member uint64) map[uint64]bool {
	omitted := make(map[uint64]bool)
	for i, nodes := range p.StoringNodes {
		if !slices.Contains(nodes, member) {
			omitted[shardmap.FirstDataShard+uint64(i)] = true
		}
	}
	return omitted
}

func decodeLayout(body []byte) (*Layout, error) {
	var l Layout
	if json.Unmarshal(body, &l) != nil || !l.valid() {
		return nil, fmt.Errorf("%w: invalid shard layout", ErrDamaged)
	}
	return &l, nil
}

func (l *Layout) valid() bool {
	var last []byte
	for _, key := range l.Splits {
		if bytes.Compare(last, key) >= 0 {
			return false
		}
		last = key
	}
	p := l.Placement
	return len(l.Splits) < shardmap.MaxShards && min(int64(p.Factor), int64(p.SystemVoters), p.DeadAfter, p.Window, p.SplitLoad, p.SplitBytes) >= 0 &&
		!slices.ContainsFunc(l.AutoSplits, func(i int) bool { return i < 0 || i >= len(l.Splits) })
}
