package control

import (
	"context"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/system"
	"github.com/latchkey-db/latchkey/system/planner"
)

// Driver carries out an operator's requests for shards on any nodes. driver.Driver documents the methods.
type Driver interface {
	Split(ctx context.Context, at [][]byte, progress func(Progress)) error
	Merge(ctx context.Context, at []byte, progress func(Progress)) error
	Move(ctx context.Context, shardID, from, to uint64, started func()) error
	Drain(ctx context.Context, node uint64, on bool) error
	Set(ctx context.Context, edit func(*system.PlacementRecord)) error
	Status(ctx context.Context, wait time.Duration) *latchkeyv1.PlacementStatus
	View(state *system.State) *planner.Cluster
	Serve(ctx context.Context, request []byte) ([]byte, error)
}

// Resharder splits and merges shards that this node holds. reshard.Driver documents the methods.
type Resharder interface {
	Split(ctx context.Context, at [][]byte, progress func(Progress)) error
	Merge(ctx context.Context, at []byte, progress func(Progress)) error
	AutoMerge(ctx context.Context, at []byte, progress func(Progress)) error
}

// Progress is the state of a reshard.
type Progress struct {
	// Sources and Targets are shard IDs in key order.
	Sources, Targets []uint64
	// CopiedBytes of about TotalBytes have been copied.
	CopiedBytes, TotalBytes int64
	// Throttled says that writes to the sources are slowed down, so that the copy catches up.
	Throttled bool
}
