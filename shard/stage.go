package shard

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

// ErrFrozen is returned by a shard that is paused for a reshard, has been replaced by one, or is not
// active yet. Nothing was applied. The caller should wait briefly and route the request again.
var ErrFrozen = errors.New("shard: paused for resharding")

// stageTag is the Pebble key of the reshard stage, after the replica's prefix.
const stageTag byte = 'e'

func stageKey(prefix []byte) []byte { return append(append([]byte(nil), prefix...), stageTag) }

// readStage returns an empty stage for a shard that never took part in a reshard.
func readStage(r pebble.Reader, prefix []byte) (*reshardcmd.Stage, error) {
	s := new(reshardcmd.Stage)
	v, closer, err := r.Get(stageKey(prefix))
	if errors.Is(err, pebble.ErrNotFound) {
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read reshard stage: %w", err)
	}
	err = raft.DecodeRequest(v, s)
	return s, errors.Join(err, closer.Close())
}

// staging is a replica's in-memory reshard state.
type staging struct {
	// stage is the reshard stage of the last published state.
	stage atomic.Pointer[reshardcmd.Stage]
	// changing is held while the store may be ahead of stage.
	changing sync.RWMutex
	// since is when this replica saw the phase change last; nil if it has not since it was opened.
	since atomic.Pointer[time.Time]
	// draining counts the Freezes that wait at this leader for cross-shard transactions to finish.
	draining atomic.Int32
	// throttle limits the bytes that clients write; nil for no limit.
	throttle atomic.Pointer[rate.Limiter]
	// changed, if not nil, is called after the replica has applied a new reshard phase or a snapshot.
	changed func()
}

// Stage returns the stage that this replica has applied. It must not be changed.
func (d *Data) Stage() *reshardcmd.Stage { return d.staging.stage.Load() }

// Frozen reports whether this replica has applied a Freeze that was not undone. A caller that has waited for
// the index of a read barrier must check it afterwards: a frozen shard's leader still confirms its
// leadership while the keys may already change on another shard.
func (d *Data) Frozen() bool { return d.Stage().GetPhase() == reshardcmd.Stage_PHASE_FROZEN }

// paused reports whether the shard is frozen, or is a target that is not active yet.
func (d *Data) paused() bool { return d.Stage().GetPhase() != reshardcmd.Stage_PHASE_IDLE }

// PhaseSince returns when this replica saw the shard's phase change last, or the zero time.
func (d *Data) PhaseSince() time.Time {
	if since := d.staging.since.Load(); since != nil {
		return *since
	}
	return time.Time{}
}

// publishStage publishes a stage and wakes the calls that wait on the shard, if its phase is new.
func (d *Data) publishStage(s *reshardcmd.Stage) {
	old := d.Stage()
	if old.GetPhase() == s.GetPhase() && old.GetReshard() == s.GetReshard() {
		d.staging.stage.Store(s)
		return
	}
	now := time.Now()
	d.staging.since.Store(&now)
	d.staging.stage.Store(s)
	d.store.AskAgain()
	d.keeper.notify()
	d.staging.changed()
}

// Resolve tells the store that it has all changes up to the closed revision rev. The replica must have applied the index that
// the leader returned with rev. A frozen shard ignores the call, because its keys may have changed on its successors.
func (d *Data) Resolve(rev int64) {
	if !d.Frozen() {
		d.store.Resolve(rev)
	}
}

// confirmServing confirms this node's leadership, and that the shard still owned its positions then.
func (d *Data) confirmServing(ctx context.Context) error {
	if err := d.replica.Confirm(ctx); err != nil {
		return err
	}
	if d.paused() {
		return ErrFrozen
	}
	return nil
}

// drained reports whether no cross-shard transaction or lease revocation depends on the shard's records.
func (d *Data) drained() bool {
	return len(d.transactions.AllHeld()) == 0 && len(d.transactions.AllCommitted()) == 0 && !d.leases.HalfEnded()
}

const (
	// drainPoll is the interval at which a leader checks whether it can freeze.
	drainPoll = time.Millisecond
	// drainTimeouts bounds the wait before a Freeze, in multiples of Replica.AnswerTimeout.
	drainTimeouts = 2
)

// freeze proposes a Freeze once the shard has drained. Meanwhile the leader rejects new cross-shard transactions.
func (d *Data) freeze(ctx context.Context, p raft.Proposal) (raft.Outcome, error) {
	d.staging.draining.Add(1)
	defer d.staging.draining.Add(-1)
	deadline := time.Now().Add(drainTimeouts * d.replica.AnswerTimeout())
	for !d.drained() {
		if d.replica.Serving() == 0 {
			return raft.Outcome{}, raft.ErrNotLeader
		}
		if time.Now().After(deadline) {
			return raft.Outcome{}, errUnresolved
		}
		d.resolver.hurry()
		d.replica.Hurry()
		if !timing.Sleep(ctx, drainPoll) {
			return raft.Outcome{}, context.Cause(ctx)
		}
	}
	if d.Descriptor().Ordered {
		// Propose the Freeze as a write to all keys, so that later read barriers wait for it. Requesting its revision also
		// makes the oracle record this leader's term.
		p.Revisions, p.Writes = 1, raft.Writes{Unknown: true}
	}
	return d.replica.Decide(ctx, p)
}

// writeOverhead is how many bytes the throttle charges for a write in addition to its payload.
const writeOverhead = 64

// Throttle limits the rate of client writes while this node leads, so that a copy can catch up. 0 lifts
// the limit.
func (d *Data) Throttle(bytesPerSecond int64) {
	limit, now := rate.Limit(bytesPerSecond), d.staging.throttle.Load()
	switch {
	case bytesPerSecond == 0:
		d.staging.throttle.Store(nil)
	case now == nil || now.Limit() != limit:
		d.staging.throttle.Store(rate.NewLimiter(limit, int(max(bytesPerSecond/10, writeOverhead))))
	}
}

// admit rejects a client's write of the given size while the shard is paused or throttled. The gateway retries.
func (d *Data) admit(bytes int) error {
	if d.paused() {
		return ErrFrozen
	}
	if l := d.staging.throttle.Load(); l != nil && !l.AllowN(time.Now(), min(bytes+writeOverhead, l.Burst())) {
		return ErrFrozen
	}
	return nil
}

// LeaseTable returns the shard's leases, for reading.
func (d *Data) LeaseTable() *lease.Table { return d.leases }

// Retain keeps the replica's data for a long read, also if its shard is retired meanwhile.
func (d *Data) Retain() (release func()) {
	d.retained.Add(1)
	return func() { d.retained.Add(-1) }
}

// Retained reports whether a long read uses the replica.
func (d *Data) Retained() bool { return d.retained.Load() > 0 }
