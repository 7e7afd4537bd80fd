package placement

import "github.com/latchkey-db/latchkey/internal/placement/shardmap"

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
