package reshard

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// maxChunkBytes bounds a chunk, unless one version is larger. A replica applies a chunk in one go, and
	// shards share apply workers, so this bounds the delay of other requests.
	maxChunkBytes = 64 << 10
	// itemBytes is what a version or a lease counts for beside its key and value. It bounds their number.
	itemBytes = 48
	// maxPacePause bounds the pause after a chunk.
	maxPacePause = 20 * time.Millisecond
)

// copier reads this node's replicas of the sources and fills the targets. Each source is copied
// independently, so an idle or frozen source never holds up another.
type copier struct {
	w       *worker
	sources []*source
	// targets are in key order.
	targets []*target
	// paced makes the copier pause after each chunk for as long as the chunk took.
	paced bool
	// base is the latest revision whose changes the copied history may lack.
	base int64
}

type source struct {
	*shard.Data
	export *mvcc.Export
	// leases is nil until the keys have been copied.
	leases *lease.Changes
}

type target struct {
	*shard.Data
	shardmap.Range
	// next is the chunk that is being filled, and bytes its size.
	next  *reshardcmd.Chunk
	bytes int
}

// newCopier waits for this node's replicas of the targets and pins the sources' history.
func newCopier(ctx context.Context, w *worker) (*copier, error) {
	var running map[uint64]*shard.Data
	err := w.d.await(ctx, func(*system.State) bool {
		running = w.d.c.Replicas.Running()
		return !slices.ContainsFunc(slices.Concat(w.plan.Sources, w.plan.Targets), func(id uint64) bool { return running[id] == nil })
	})
	if err != nil {
		return nil, err
	}
	c := &copier{w: w, paced: true, base: -1}
	for i, id := range w.plan.Sources {
		c.sources = append(c.sources, &source{Data: running[id], export: running[id].Store().Export(i, len(w.plan.Sources))})
	}
	for _, r := range w.plan.Map.Ranges() {
		if slices.Contains(w.plan.Targets, r.Shard) {
			c.targets = append(c.targets, &target{Data: running[r.Shard], Range: r, next: &reshardcmd.Chunk{Reshard: w.id}})
		}
	}
	return c, nil
}

func (c *copier) close() {
	for _, s := range c.sources {
		s.export.Close()
		if s.leases != nil {
			s.leases.Close()
		}
	}
}

// lastPause returns when a source was last activated or thawed.
func (c *copier) lastPause() (last time.Time) {
	for _, s := range c.sources {
		if since := s.PhaseSince(); since.After(last) {
			last = since
		}
	}
	return last
}

// targetOf returns the index of the target that will own a key of a source.
func (c *copier) targetOf(key []byte) int {
	i, found := slices.BinarySearchFunc(c.targets, key, func(t *target, key []byte) int { return slices.Compare(t.Keys.Start, key) })
	if found {
		return i
	}
	return i - 1
}

// copyKeys copies the keys as of each source's compaction revision, the history so far and the leases.
func (c *copier) copyKeys(ctx context.Context) error {
	for _, s := range c.sources {
		base, err := s.export.Keys(ctx, c.emit(ctx))
		if err != nil {
			return err
		}
		c.base = max(c.base, base)
	}
	if err := c.collect(ctx); err != nil {
		return err
	}
	// The first chunk also waits for the target's first election, which must not fall into the pause.
	return c.flush(ctx, true)
}

// copyChanges copies one round of changes.
func (c *copier) copyChanges(ctx context.Context) error {
	if err := c.collect(ctx); err != nil {
		return err
	}
	return c.flush(ctx, false)
}

// collect reads the changes since the last round, and sends the chunks that become full.
func (c *copier) collect(ctx context.Context) error {
	var changed []int64
	for _, s := range c.sources {
		if err := s.export.History(ctx, c.emit(ctx)); err != nil {
			return err
		}
		if s.leases == nil {
			s.leases = s.LeaseTable().Track()
		}
		changed = append(changed, s.leases.Take()...)
	}
	slices.Sort(changed)
	state := c.w.d.c.Cluster.State()
	for _, id := range slices.Compact(changed) {
		copies, err := c.leaseCopies(state, id)
		if err != nil {
			return err
		}
		for i, t := range c.targets {
			if copies[i].GetIncarnation() == 0 && !t.LeaseTable().Holds(id) {
				continue // the local replica has applied all earlier rounds
			}
			t.next.Leases = append(t.next.Leases, copies[i])
			if err := c.added(ctx, t, 8*len(copies[i].GetRegistered())); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *copier) emit(ctx context.Context) func(*reshardcmd.Version) error {
	return func(v *reshardcmd.Version) error {
		t := c.targets[c.targetOf(v.GetKey())]
		t.next.Versions = append(t.next.Versions, v)
		return c.added(ctx, t, len(v.GetKey())+len(v.GetValue()))
	}
}

// added accounts for an item of a target's chunk, and sends the chunk if it is full.
func (c *copier) added(ctx context.Context, t *target, bytes int) error {
	t.bytes += bytes + itemBytes
	if t.bytes < maxChunkBytes {
		return nil
	}
	began := time.Now()
	if err := c.send(ctx, t); err != nil || !c.paced {
		return err
	}
	if !timing.Sleep(ctx, min(time.Since(began), maxPacePause)) {
		return context.Cause(ctx)
	}
	return nil
}

// flush sends the chunks that are not full yet, and with all also the empty ones.
func (c *copier) flush(ctx context.Context, all bool) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, t := range c.targets {
		if all || t.bytes > 0 {
			g.Go(func() error { return c.send(ctx, t) })
		}
	}
	return g.Wait()
}

// sendAttempts bounds how often a chunk is sent. A target applies it once.
const sendAttempts = 3

// send returns when this node's replica of the target has applied its chunk.
func (c *copier) send(ctx context.Context, t *target) (err error) {
	for range sendAttempts {
		if err = c.w.d.write(ctx, t.Data, shard.KindCopy, t.next); !errors.Is(err, raft.ErrTimeout) {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("copy to shard %d: %w", t.Shard, err)
	}
	c.w.copied.Add(int64(t.bytes))
	t.next, t.bytes = &reshardcmd.Chunk{Reshard: c.w.id, Sequence: t.next.GetSequence() + 1}, 0
	return nil
}

// seal copies the rest from the frozen sources, seals the targets and checks them. It returns the seal
// without a target's positions.
func (c *copier) seal(ctx context.Context) (*reshardcmd.Seal, error) {
	c.paced = false
	if err := c.collect(ctx); err != nil {
		return nil, err
	}
	for _, t := range c.targets {
		t.next.Seal = c.counters()
		t.next.Seal.Owned = keys.AppendSet(nil, c.w.plan.Map.Owned(t.Shard))
	}
	if err := c.flush(ctx, true); err != nil {
		return nil, err
	}
	return c.counters(), c.verify()
}

// counters returns the counters of the frozen sources.
func (c *copier) counters() *reshardcmd.Seal {
	seal := &reshardcmd.Seal{Compacted: math.MaxInt64, Base: c.base}
	for _, s := range c.sources {
		seal.Revision = max(seal.Revision, s.Store().Rev())
		seal.Granted = max(seal.Granted, s.LeaseTable().Granted())
		if f := s.AuthBarrier(); f.Epoch > seal.GetFenceEpoch() {
			seal.FenceEpoch, seal.FenceClosed = f.Epoch, f.Closed
		}
		// The lowest, because a source that froze early may be below another's compaction, and its watchers with it.
		seal.Compacted = min(seal.Compacted, s.Store().Compacted())
	}
	for _, s := range c.sources {
		seal.Compacted = max(seal.Compacted, s.export.Compacted())
	}
	return seal
}

// tally is what must be equal in the frozen sources and in the sealed targets.
type tally struct {
	Keys, Leases int
	Bytes        int64
}

func (t *tally) add(d *shard.Data) {
	v := d.Store().View()
	defer v.Close()
	t.Keys, t.Bytes, t.Leases = t.Keys+v.Len(), t.Bytes+v.LiveSize(), t.Leases+d.LeaseTable().Len()
}

// verify checks the copy before the Commit, after which nothing can undo it.
func (c *copier) verify() error {
	var want, got tally
	for _, s := range c.sources {
		want.add(s.Data)
		if err := s.export.Err(); err != nil {
			return err
		}
	}
	for _, t := range c.targets {
		if t.Stage().GetPhase() != reshardcmd.Stage_PHASE_SEALED {
			return fmt.Errorf("shard %d is not sealed", t.Shard)
		}
		got.add(t.Data)
	}
	if got != want {
		return fmt.Errorf("the copy has %+v, and the original %+v", got, want)
	}
	return nil
}
