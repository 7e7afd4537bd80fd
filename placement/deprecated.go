package placement

import (
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/system"
)

// AlarmRecord has moved.
//
// Deprecated: Use system.AlarmRecord.
type AlarmRecord = system.AlarmRecord

// Cluster has moved.
//
// Deprecated: Use system.Cluster.
type Cluster = system.Cluster

// ClusterRecord has moved.
//
// Deprecated: Use system.ClusterRecord.
type ClusterRecord = system.ClusterRecord

// Config has moved.
//
// Deprecated: Use system.Config.
type Config = system.Config

// Leader has moved.
//
// Deprecated: Use system.Leader.
type Leader = system.Leader

// Machine has moved.
//
// Deprecated: Use system.Machine.
type Machine = system.Machine

// NodeRecord has moved.
//
// Deprecated: Use system.NodeRecord.
type NodeRecord = system.NodeRecord

// OrderRecord has moved.
//
// Deprecated: Use system.OrderRecord.
type OrderRecord = system.OrderRecord

// ShardRecord has moved.
//
// Deprecated: Use system.ShardRecord.
type ShardRecord = system.ShardRecord

// State has moved.
//
// Deprecated: Use system.State.
type State = system.State

// These errors have moved.
//
// Deprecated: Use those of package system.
var (
	ErrInstance  = system.ErrInstance
	ErrNotMember = system.ErrNotMember
	ErrSplits    = system.ErrSplits
	ErrTooOld    = system.ErrTooOld
)

// Version has moved.
//
// Deprecated: Use system.Version.
const Version = system.Version

// Open has moved.
//
// Deprecated: Use system.Open.
func Open(db *pebble.DB, prefix []byte) (*Machine, error) { return system.Open(db, prefix) }

// Start has moved.
//
// Deprecated: Use system.Start.
func Start(c Config) (*Cluster, error) { return system.Start(c) }

// SystemShard is the ID of the system shard, and FirstDataShard that of the first data shard.
const (
	SystemShard    = shardmap.SystemShard
	FirstDataShard = shardmap.FirstDataShard
)

// Piece assigns the positions from its Start up to the next piece's to its Shard.
type Piece = shardmap.Piece

// Map is the sorted list of pieces. Locate returns those that a range touches, and Owned the
// positions of one shard.
type Map = shardmap.Map

// FirstMap divides the users' keys at the splits and the leases into equal parts.
func FirstMap(splits [][]byte) Map { return shardmap.FirstMap(splits) }

// Lead says which node leads a shard.
type Lead struct {
	Shard, Node uint64
}

// Handover is a leadership that a node should give to another.
type Handover struct {
	Shard, To uint64
}

// NextHandover returns the leadership that node self should hand over so that the
// leaders of shards are spread evenly over nodes, those fit to lead, self among
// them. ok is false when they are, or when it is for others to act: a node acts only if
// it leads at least two shards more than the one that leads the fewest, so that nodes
// that act side by side don't pass leaderships back and forth.
//
// Deprecated: It assumes that every node holds every shard, and nodes no longer use it.
func NextHandover(self uint64, leads []Lead, nodes []uint64) (h Handover, ok bool) {
	count := make(map[uint64]int, len(nodes))
	for _, n := range nodes {
		count[n] = 0
	}
	var mine []uint64
	for _, l := range leads {
		if _, fit := count[l.Node]; fit {
			count[l.Node]++
		}
		if l.Node == self {
			mine = append(mine, l.Shard)
		}
	}
	var to uint64
	for _, n := range slices.Sorted(maps.Keys(count)) {
		if n != self && (to == 0 || count[n] < count[to]) {
			to = n
		}
	}
	if to == 0 || len(mine) < count[to]+2 {
		return h, false
	}
	// Nodes that start together pick different shards for the same target.
	return Handover{Shard: mine[int(to%uint64(len(mine)))], To: to}, true
}
