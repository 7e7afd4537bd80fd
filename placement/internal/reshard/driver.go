package reshard

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/replicas"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Config describes the node that a Driver runs on.
type Config struct {
	Cluster  *system.Cluster
	Replicas *replicas.Set
	// Board has the other nodes' disk space.
	Board *reports.Board
	// Leaders finds the leaders of data shards on other nodes.
	Leaders leader.Leaders
	// Election is Raft's election timeout, and Timeout the request timeout.
	Election, Timeout time.Duration
	// Spacing is the least time between two pauses of the same keys. A new shard restarts its lease clock,
	// so it needs time to checkpoint leases that nobody renews.
	Spacing time.Duration
	// CheckSpace returns an error with the space needed unless the node's disk budget allows so many more bytes.
	CheckSpace func(bytes uint64) error
	// Stall, if not nil, is called by the worker between its steps. Tests block in it.
	Stall func(ctx context.Context, at string)
	Log   *slog.Logger
}

// Driver runs the reshards that this node is asked for, and finishes or undoes those of any node.
type Driver struct {
	c    Config
	life *lifetime.Lifetime
	// nonce is that of this node's worker, or 0 while it has none.
	nonce atomic.Uint64
	// steps holds the steps that are in flight, so that each is proposed once at a time.
	steps sync.Map
	// beat is the worker's last heartbeat that this node saw, and beatAt when. Only supervise uses them.
	beat   [2]uint64
	beatAt time.Time
}

// Start starts a driver. The node's replicas must have been started.
func Start(c Config) *Driver {
	if c.Stall == nil {
		c.Stall = func(context.Context, string) {}
	}
	d := &Driver{c: c, life: lifetime.New(context.Background())}
	d.life.Go(d.run)
	return d
}

// Close stops the driver. The other nodes abort a reshard that it had not committed.
func (d *Driver) Close() {
	d.life.Cancel(raft.ErrStopped)
	d.life.Stop()
}

func (d *Driver) run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := d.c.Replicas.Changes()
		state, newState := d.c.Cluster.Changes()
		busy := d.supervise(state)
		for _, replica := range d.c.Replicas.Running() {
			busy = d.settle(state, replica) || busy
		}
		var again <-chan time.Time
		if busy {
			again = time.After(d.c.Election / 10)
		}
		select {
		case <-changed:
		case <-newState:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// supervise aborts the running reshard if its worker is gone. It reports whether one is running.
func (d *Driver) supervise(state *system.State) bool {
	rec := state.Reshard
	if beat := [2]uint64{rec.ID, rec.Beats}; beat != d.beat {
		d.beat, d.beatAt = beat, time.Now()
	}
	switch {
	case !rec.Running:
	case rec.Worker == d.c.Cluster.MemberID() && rec.Nonce != d.nonce.Load():
		d.abortLater(rec.ID, "the node that copied the data has restarted or given up")
	case d.c.Cluster.IsOracle() && time.Since(d.beatAt) > d.c.Timeout:
		d.abortLater(rec.ID, "the node that copied the data has stopped responding")
	default:
		if err := d.checkSpaceOfNodes(state, rec.Sources); err != nil {
			d.abortLater(rec.ID, err.Error())
		}
	}
	return rec.Running
}

// settle brings a replica's shard in line with the record, and reports whether it has to look again.
//
// Every node does this, not only the shard's leader, which one broken link could keep from the record.
func (d *Driver) settle(state *system.State, replica *shard.Data) (busy bool) {
	id, stage, rec := replica.Replica().ShardID(), replica.Stage(), state.Reshard
	throttle := int64(0)
	if rec.Running && slices.Contains(rec.Sources, id) {
		throttle = rec.Throttle
	}
	replica.Throttle(throttle)
	switch m := stage.GetReshard(); {
	case !state.Active(id), d.c.Replicas.Layout().Withdrawn(id):
		return false
	case stage.GetPhase() == reshardcmd.Stage_PHASE_SEALED:
		d.stepLater(replica, shard.KindActivate, m)
	case !replica.Frozen():
		return false
	case state.Aborted(m):
		d.stepLater(replica, shard.KindThaw, m)
	case rec.ID == m && rec.Running && time.Since(replica.PhaseSince()) > d.freezeTimeout(rec):
		d.abortLater(m, "the cutover took too long")
	}
	return true
}

// freezeTimeout is how long a source stays frozen before the reshard is aborted. It doubles with each
// failure in a row, so that a retry on a slow cluster succeeds.
func (d *Driver) freezeTimeout(rec system.ReshardRecord) time.Duration {
	return d.c.Election << (1 + min(rec.Failures, 4))
}

// later runs a step in the background, unless it is in flight. A failed step is retried by the next pass.
func (d *Driver) later(key [2]uint64, step func(context.Context) error) {
	if _, inFlight := d.steps.LoadOrStore(key, true); inFlight {
		return
	}
	d.life.Go(func(ctx context.Context) {
		defer d.steps.Delete(key)
		if err := step(ctx); err != nil {
			d.c.Log.Debug("a step of a reshard failed; retrying", slog.Any("error", err))
		}
	})
}

func (d *Driver) stepLater(replica *shard.Data, kind shard.Kind, reshard uint64) {
	d.later([2]uint64{replica.Replica().ShardID(), uint64(kind)}, func(ctx context.Context) error {
		return d.write(ctx, replica, kind, &reshardcmd.Step{Reshard: reshard})
	})
}

func (d *Driver) abortLater(reshard uint64, reason string) {
	d.later([2]uint64{reshard}, func(ctx context.Context) error { return d.abort(ctx, reshard, reason) })
}

func (d *Driver) abort(ctx context.Context, reshard uint64, reason string) error {
	return d.c.Cluster.ChangeReshard(ctx, &reshardcmd.Change{
		Reshard: reshard, Change: &reshardcmd.Change_Abort{Abort: &reshardcmd.Abort{Reason: reason}},
	})
}

// write proposes a command at a shard's leader, and returns when the local replica has applied it.
func (d *Driver) write(ctx context.Context, replica *shard.Data, kind shard.Kind, command proto.Message) error {
	caller := raft.Caller[leader.Leader]{
		Replica: replica.Replica(), Here: replica, Timeout: d.c.Timeout,
		Elsewhere: func() (leader.Leader, bool) {
			l := d.c.Leaders.Leader(replica.Replica().ShardID())
			return l, l != nil
		},
	}
	return caller.Call(ctx, func(ctx context.Context, l leader.Leader) error {
		_, err := shard.WriteOne(ctx, l, nil, kind, command)
		return err
	})
}

// await waits until done holds. It checks whenever the system state or a replica's stage changes.
func (d *Driver) await(ctx context.Context, done func(*system.State) bool) error {
	for {
		changed := d.c.Replicas.Changes()
		state, newState := d.c.Cluster.Changes()
		if done(state) {
			return nil
		}
		select {
		case <-changed:
		case <-newState:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
