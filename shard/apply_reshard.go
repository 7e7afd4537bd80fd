package shard

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
)

// admits reports whether the shard accepts a kind of command in its current reshard stage. A rejected command does not
// even advance the revision. A frozen shard accepts Abort and Finish, which other shards need to resolve their
// transactions. It has no key locks, so these change none of its keys.
func (r *dataRun) admits(k Kind) bool {
	switch r.stage.GetPhase() {
	case reshardcmd.Stage_PHASE_FROZEN:
		return k == KindThaw || k == kindAbort || k == kindFinish
	case reshardcmd.Stage_PHASE_FILLING, reshardcmd.Stage_PHASE_SEALED:
		return k == KindCopy || k == KindActivate
	case reshardcmd.Stage_PHASE_IDLE:
	}
	return true
}

// errUnresolved rejects a Freeze while a cross-shard transaction or lease revocation is unfinished.
var errUnresolved = fmt.Errorf("%w: the shard has unresolved cross-shard transactions", raft.ErrNotApplied)

// errChunkGap rejects a chunk that overtook its predecessor.
var errChunkGap = fmt.Errorf("%w: an earlier chunk is missing", raft.ErrNotApplied)

// runReshard applies a command of a reshard. A duplicate or late one changes nothing.
func (r *dataRun) runReshard(c raft.Command) error {
	if Kind(c.Kind) == KindCopy {
		chunk := new(reshardcmd.Chunk)
		if err := raft.DecodeRequest(c.Payload, chunk); err != nil {
			return err
		}
		return r.fill(chunk)
	}
	step := new(reshardcmd.Step)
	if err := raft.DecodeRequest(c.Payload, step); err != nil {
		return err
	}
	id, now := step.GetReshard(), r.stage
	switch k := Kind(c.Kind); {
	case k == KindFreeze && id > now.GetReshard() && r.descriptor.HasDescriptor():
		if r.w.HasAnyKeyLock() || !r.d.drained() {
			return errUnresolved
		}
		return r.setStage(&reshardcmd.Stage{Phase: reshardcmd.Stage_PHASE_FROZEN, Reshard: id})
	case k == KindThaw && id == now.GetReshard() && now.GetPhase() == reshardcmd.Stage_PHASE_FROZEN:
		return r.setStage(&reshardcmd.Stage{Reshard: id})
	case k == KindActivate && id == now.GetReshard() && now.GetPhase() == reshardcmd.Stage_PHASE_SEALED:
		return r.activate()
	}
	return nil
}

// fill imports the next chunk of copied data into a reshard's target.
func (r *dataRun) fill(c *reshardcmd.Chunk) error {
	switch {
	case r.descriptor.HasDescriptor(), c.GetSequence() < r.stage.GetChunks():
		return nil
	case c.GetSequence() > r.stage.GetChunks():
		return errChunkGap
	}
	next := &reshardcmd.Stage{Phase: reshardcmd.Stage_PHASE_FILLING, Reshard: c.GetReshard(), Chunks: c.GetSequence() + 1}
	r.stage = next
	err := r.w.Import(c.GetVersions())
	for _, l := range c.GetLeases() {
		err = errors.Join(err, r.d.leases.Import(r.batch, l))
	}
	if seal := c.GetSeal(); seal != nil && err == nil {
		next.Phase, next.Owned = reshardcmd.Stage_PHASE_SEALED, seal.GetOwned()
		err = r.seal(seal)
	}
	return errors.Join(err, r.setStage(next))
}

// seal gives a reshard's target its sources' revision, compaction revision, lease incarnation counter and auth epoch
// barrier, so that none of them decreases.
func (r *dataRun) seal(s *reshardcmd.Seal) error {
	r.w.Reach(s.GetRevision())
	if s.GetCompacted() >= 0 {
		r.w.MarkLost(s.GetBase() + 1)
		if err := r.w.Compact(s.GetCompacted()); err != nil && !errors.Is(err, mvcc.ErrCompacted) {
			return fmt.Errorf("seal: %v", err) //nolint:errorlint // a failure, which must not pass for a rejection
		}
		r.compacted = true
	}
	return errors.Join(
		r.d.leases.FinishImport(r.batch, s.GetGranted()),
		r.raise(encodeAuthBarrier(AuthBarrier{Epoch: s.GetFenceEpoch(), Closed: s.GetFenceClosed()})),
	)
}

// activate makes a sealed target serve, by setting its descriptor.
func (r *dataRun) activate() error {
	owned, _, err := keys.CutSet(r.stage.GetOwned())
	if err != nil {
		return fmt.Errorf("activate: %w", err)
	}
	r.activated = true
	return errors.Join(r.storeDescriptor(Descriptor{Ordered: true, Owned: owned}), r.setStage(&reshardcmd.Stage{Reshard: r.stage.GetReshard()}))
}

func (r *dataRun) setStage(s *reshardcmd.Stage) error {
	v, err := proto.Marshal(s)
	if err == nil {
		err = r.batch.Set(stageKey(r.d.prefix), v, nil)
	}
	if err != nil {
		return fmt.Errorf("write reshard stage: %w", err)
	}
	r.stage = s
	return nil
}
