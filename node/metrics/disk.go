package metrics

import (
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/node/member"
)

// FollowDisk exports the disk usage of a member whose router runs.
func (m *Metrics) FollowDisk(of *member.Member, state *pebble.DB, space *diskspace.Budget) {
	m.Gauge("disk_raft_log_bytes", "Size of the Raft logs on disk.",
		func() float64 { return float64(of.DataHost.LogBytes() + of.SystemHost.LogBytes()) })
	m.Gauge("disk_state_bytes", "Size of the state store on disk.",
		func() float64 { return float64(state.Metrics().DiskSpaceUsage()) })
	m.Gauge("disk_temporary_bytes", "Size of the temporary files in the data directory.",
		func() float64 { return float64(space.Temporary()) })
	m.Gauge("disk_space_level", "0 with enough free disk space, 1 if the node is short of space, 2 if its disk is full.",
		func() float64 { return float64(min(space.Level(), diskspace.Full)) })
	m.Gauge("shards_out_of_space", "Shards that reject puts and lease grants because they have no quorum with enough disk space.",
		func() float64 {
			shards, _ := of.Router.OutOfSpace()
			return float64(len(shards))
		})
	m.Gauge("disk_snapshot_needed_bytes", "Free space that a deferred Raft snapshot needs; 0 if none is deferred.",
		func() float64 { return float64(max(of.DataHost.NeededBytes(), of.SystemHost.NeededBytes())) })
	m.Gauge("disk_free_bytes", "Free space of the data volume, or NaN if it is unknown.", func() float64 {
		usage, err := space.Usage()
		if err != nil || usage.TotalBytes == 0 {
			return math.NaN()
		}
		return float64(usage.AvailBytes)
	})
}
