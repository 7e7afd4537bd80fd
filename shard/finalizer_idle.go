package shard

import (
	"context"
	"slices"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

// A lease's owner drops the registrations of shards that have no keys of it any more, so that the lease does not
// depend on them. docs/design/leases.md explains why the order of the steps is safe.

const (
	// idleTicks is the interval between two rounds of the search for idle registrations.
	idleTicks = 10
	// maxIdleScan bounds the leases of one round, and thus of one request and one command, at up to 21 bytes each.
	maxIdleScan = 8192
)

// idleRounds is a leader's search for idle registrations in one term. The finalizer's mutex protects it.
type idleRounds struct {
	// marks has, for each shard with a round in flight, the leases from which the round may unregister it. A Register call
	// removes its lease.
	marks map[uint64]map[int64]bool
	// proposing admits one kindLeaseUnregister at a time. While the oracle is unreachable, more would use up the replica's
	// concurrent oracle requests, and abandoned writes leave its queue only through such a request.
	proposing chan struct{}
}

func newIdleRounds() idleRounds {
	return idleRounds{marks: make(map[uint64]map[int64]bool), proposing: make(chan struct{}, 1)}
}

// idleRound is the part of a round that concerns one registered shard.
type idleRound struct {
	term, shardID uint64
	refs          []lease.Ref
}

// tickIdleLocked starts a round if one is due. f.mu must be held.
func (f *finalizer) tickIdleLocked() {
	t, connected := f.term, f.d.others.Load()
	if f.sinceIdle++; f.sinceIdle < idleTicks || connected == nil || !f.d.Shape().Ordered {
		return
	}
	f.sinceIdle = 0
	var byShard map[uint64][]lease.Ref
	byShard, f.idleCursor = f.d.leases.ScanRegistered(f.idleCursor, maxIdleScan)
	others, term := *connected, f.d.replica.Serving()
	if len(byShard) == 0 || term == 0 || !others.Unregisters() {
		return
	}
	for shardID, refs := range byShard {
		if t.idle.marks[shardID] != nil {
			continue
		}
		marks := make(map[int64]bool, len(refs))
		for _, ref := range refs {
			marks[ref.ID] = true
		}
		t.idle.marks[shardID] = marks
		f.wg.Go(func() {
			f.dropIdle(t, others, idleRound{term, shardID, refs})
			f.mu.Lock()
			defer f.mu.Unlock()
			delete(t.idle.marks, shardID)
		})
	}
}

// unmark exempts a lease from the running searches for idle registrations, because a shard is registering for it.
func (f *finalizer) unmark(id int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term == nil {
		return
	}
	for _, marks := range f.term.idle.marks {
		delete(marks, id)
	}
}

// dropIdle asks a shard to release its idle leases, and unregisters it for those. A retired shard is replaced by its
// successors instead. After a failure, the registrations stay until a later round.
func (f *finalizer) dropIdle(t *finalizerTerm, others contract.IdleLeases, round idleRound) {
	refs, successors := round.refs, others.Successors(round.shardID)
	if len(successors) == 0 {
		var err error
		if refs, err = others.ReleaseLeases(t.ctx, round.shardID, refs); err != nil || len(refs) == 0 {
			return
		}
		f.d.replica.Stall("released")
	}
	successors = slices.DeleteFunc(successors, func(id uint64) bool { return id == f.d.replica.ShardID() })
	select {
	case t.idle.proposing <- struct{}{}:
		defer func() { <-t.idle.proposing }()
	case <-t.ctx.Done():
		return
	}
	fill := func() ([]byte, bool) {
		f.mu.Lock()
		defer f.mu.Unlock()
		marks := t.idle.marks[round.shardID]
		marked := slices.DeleteFunc(slices.Clone(refs), func(r lease.Ref) bool { return !marks[r.ID] })
		return encodeUnregister(round.shardID, successors, marked), f.term == t && len(marked) > 0
	}
	settled := make(chan struct{})
	p := raft.Proposal{Kind: raft.Kind(kindLeaseUnregister), Term: round.term, Numbers: 1}
	if f.d.replica.SubmitLater(p, fill, func(any, error) { close(settled) }) != nil {
		return
	}
	// No timeout: a later round could mark a newly registered lease again, and this queued command would unregister it.
	select {
	case <-settled:
	case <-t.ctx.Done():
	}
}

// ReleaseLeases deletes the shadows of the listed foreign leases that are idle here, and returns those leases. A write
// can attach keys to them again only through a Register call that starts after this call did. It is idempotent. Errors
// are those of Replica.Submit and ErrFrozen.
func (d *Data) ReleaseLeases(ctx context.Context, refs []lease.Ref) (released []lease.Ref, err error) {
	// d.pending covers only this leader's writes, so the command must apply in the current term.
	term := d.replica.Serving()
	if term == 0 {
		return nil, raft.ErrNotLeader
	}
	idle := slices.DeleteFunc(slices.Clone(refs), func(r lease.Ref) bool { return !d.leases.CheckIdle(r.ID) || d.pending.has(r.ID) })
	if len(idle) == 0 {
		return nil, nil
	}
	d.replica.Stall("idle")
	result, err := d.replica.Submit(ctx, raft.Proposal{Kind: raft.Kind(kindLeaseRelease), Payload: appendRefs(idle), Term: term})
	released, _ = result.([]lease.Ref)
	return released, err
}
