package remote

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// closeRevisionsLate is the minimum wait for other shards after the first has closed the revision.
const closeRevisionsLate = 5 * time.Millisecond

// closingShards asks a node to close a revision for all keys of several shards that it leads.
type closingShards struct {
	rev    int64
	shards []uint64
}

// The response has a log index for each shard that has closed the revision.
var closeRevisionsMethod = peercall.Node.Declare(40, "CloseRevisions", peercall.Leadership,
	func(w *peercall.Wire, c *closingShards) {
		w.Int(&c.rev)
		w.List(&c.shards, (*peercall.Wire).Uint)
	},
	func(w *peercall.Wire, indexes *map[uint64]uint64) { w.Map(indexes, logIndex) })

// CloseRevision has a node close a revision for all keys of shards that it leads.
func (l *Leaders) CloseRevision(ctx context.Context, node uint64, rev int64, shards []uint64) (map[uint64]uint64, error) {
	return closeRevisionsMethod.Call(ctx, l.Mesh, node, closingShards{rev, shards})
}

// closeRevisions closes the revision on all shards concurrently. It omits the shards that take more than twice as long as
// the first, so that they delay no other. The caller asks for those separately.
func (get replicas) closeRevisions(ctx context.Context, c closingShards) (map[uint64]uint64, error) {
	var wanted []*shard.Data
	for _, id := range c.shards {
		if d := get(id); d != nil {
			wanted = append(wanted, d)
		}
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type closed struct {
		id, index uint64
		err       error
	}
	results := make(chan closed, len(wanted))
	asking.Go(func() {
		shard.CloseRevisionOnEach(ctx, c.rev, wanted, func(d *shard.Data, index uint64, err error) {
			results <- closed{d.Replica().ShardID(), index, err}
		})
	})
	indexes := make(map[uint64]uint64, len(wanted))
	began := time.Now()
	var late <-chan time.Time
	for range wanted {
		select {
		case r := <-results:
			if r.err != nil {
				continue
			}
			indexes[r.id] = r.index
			if late == nil {
				late = time.After(max(time.Since(began), closeRevisionsLate))
			}
		case <-late:
			return indexes, nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return indexes, nil
}
