package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/raft/raftlog"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

var (
	// ErrMixed is returned for directories that are not of one cluster, or of one node.
	ErrMixed = errors.New("the data directories do not match")
	// ErrNotCovered is returned if a shard has no replica in any of the directories.
	ErrNotCovered = errors.New("the data directories do not cover all shards")
)

// leaveOut is the advice for a directory from which nothing can be recovered.
const leaveOut = "omit this directory if the others have its data"

// Shard describes the recovered data of a shard.
type Shard struct {
	ID uint64
	// Path is the directory that has the newest log, and ReplicaID the replica there.
	Path      string
	ReplicaID uint64
	// Last is the last entry of its log, and Replayed how many entries its state had not applied.
	Last     raft.Position
	Replayed uint64
	// Revision is the revision of its keys. It is 0 for the system shard.
	Revision int64
	// Seen is how many replicas that vote were looked at, and Replicas how many the shard has.
	Seen, Replicas int
}

// Complete reports whether nothing is missing that was acknowledged: a majority was looked at.
func (s *Shard) Complete() bool { return 2*s.Seen > s.Replicas }

// Lost is a shard of which no directory has all keys and leases.
type Lost struct {
	ID   uint64
	Keys keys.Span
	// Nodes are the names of the nodes that held it.
	Nodes []string
}

// Damaged is a replica that may lack entries that it has acknowledged.
type Damaged struct {
	ShardID uint64
	Path    string
	Reason  error
}

// Recovered is the surviving data of a cluster.
type Recovered struct {
	// Shards are the system shard and the data shards, by id.
	Shards     []Shard
	Resolution shard.Resolution
	Leases     *shard.OfflineLeases
	// Superseded are the retired shards that were used because no replica of a successor is active. Writes
	// to their keys after the reshard are lost.
	Superseded []uint64
	// Lost are the shards that Options.DropMissing has given up, in key order.
	Lost []Lost
	// Damaged are the replicas that Options.DropDamaged has salvaged. They count toward no majority.
	Damaged []Damaged
	// Revision is the newest of any shard, the lost ones included as far as the oracle's limit tells.
	Revision int64

	directories []*opened
	system      *system.State
	data        map[uint64]*shard.Data
	// owners says from which shard each position is recovered.
	owners shardmap.Map
}

// Options say which losses Recover accepts.
type Options struct {
	// DropMissing drops the keys that no directory has instead of returning ErrNotCovered. Surviving keys of
	// a lost shard's leases get LostTTL.
	DropMissing bool
	// DropDamaged takes the state and the readable entries of a replica whose log is damaged.
	DropDamaged bool
	// Progress, unless nil, receives a description of Recover's current step. It is called often.
	Progress func(string)
}

func (o Options) report(format string, args ...any) {
	if o.Progress != nil {
		o.Progress(fmt.Sprintf(format, args...))
	}
}

// Salvageable reports whether Options.DropDamaged may get past an error of Recover.
func Salvageable(err error) bool {
	return errors.Is(err, raftlog.ErrDamaged) || errors.Is(err, raft.ErrDisagree)
}

// stopWait is how long Recover waits for its work to stop.
const stopWait = 3 * time.Second

// Recover assembles a cluster's surviving data from directories. Close releases them.
//
// It returns soon after ctx ends or a working copy cannot be written. Pebble cannot interrupt a write, so the directories
// may then stay in use for longer.
func Recover(ctx context.Context, directories []Directory, o Options) (*Recovered, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var r *Recovered
	var err error
	built := make(chan struct{})
	go func() {
		defer close(built)
		r, err = build(ctx, directories, o, fail)
	}()
	select {
	case <-built:
	case <-ctx.Done():
	}
	if ctx.Err() == nil {
		return r, err
	}
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		<-built
		if err == nil {
			_ = r.Close() // the caller gets the cause
		}
	}()
	select {
	case <-closed:
	case <-time.After(stopWait):
	}
	return nil, context.Cause(ctx)
}

func build(ctx context.Context, directories []Directory, options Options, fail func(error)) (_ *Recovered, err error) {
	r := &Recovered{data: make(map[uint64]*shard.Data)}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	for _, d := range directories {
		o, err := open(ctx, d, options, fail)
		if err != nil {
			return nil, fmt.Errorf("%w; or %s: %s", err, leaveOut, d.Path)
		}
		r.directories = append(r.directories, o)
		if err := r.belongs(o); err != nil {
			return nil, err
		}
	}
	if err := r.readSystem(); err != nil {
		return nil, err
	}
	offline := shard.NewOffline(func(lease int64) uint64 { return r.owners.Owner(keys.LeasePosition(lease)) })
	if err := r.readShards(offline, options.DropMissing); err != nil {
		return nil, err
	}
	if r.Resolution, err = offline.ResolveTransactions(); err != nil {
		return nil, err
	}
	r.Leases = offline.Leases()
	r.Revision = r.newestRevision()
	return r, nil
}

// newestRevision returns the highest revision that the cluster is known to have reached.
func (r *Recovered) newestRevision() int64 {
	// The surviving replicas of a restored cluster may not have reached its first revision yet.
	rev := max(r.system.Cluster.FirstRevision, r.system.Cluster.Rollback.Revision)
	if len(r.Lost) > 0 || len(r.Damaged) > 0 {
		// A lost or damaged shard may have issued far higher fencing tokens than any surviving one.
		rev = max(rev, r.system.Order.Limit, 1)
	}
	for _, d := range r.data {
		rev = max(rev, d.Store().Rev())
	}
	return rev
}

// belongs refuses a directory that is not of the cluster of the first, or of a node that another one is of.
func (r *Recovered) belongs(o *opened) error {
	id := o.dir.Identity()
	for _, other := range r.directories[:len(r.directories)-1] {
		has := other.dir.Identity()
		switch {
		case has.DeploymentID != id.DeploymentID:
			return fmt.Errorf("%w: %s and %s belong to different clusters", ErrMixed, other.Path, o.Path)
		case has.NodeID == id.NodeID:
			return fmt.Errorf("%w: %s and %s belong to the same node; pass only the newer one", ErrMixed, other.Path, o.Path)
		}
	}
	return nil
}

// readSystem finds the newest state of the system shard.
func (r *Recovered) readSystem() error {
	var newest *replica
	clusters := make(map[uint64]string)
	for _, o := range r.directories {
		replica, state, err := o.systemState()
		if err != nil {
			return fmt.Errorf("%w; or %s", err, leaveOut)
		}
		r.noteDamage(replica, systemHost)
		if state.Cluster.ID != 0 {
			clusters[state.Cluster.ID] = o.Path
		}
		if newest == nil || newest.Last().Before(replica.Last()) {
			newest, r.system = replica, state
		}
	}
	switch {
	case len(clusters) == 0 || r.system.Cluster.ID == 0:
		return fmt.Errorf("%w: the nodes stopped before the cluster formed", ErrNotCovered)
	case len(clusters) > 1:
		return fmt.Errorf("%w: %q belong to different clusters", ErrMixed, slices.Sorted(maps.Values(clusters)))
	}
	for _, o := range r.directories {
		if _, removed := r.system.Removed[o.dir.Identity().NodeID]; removed {
			return fmt.Errorf("%w: %s belongs to a removed member and is stale; omit it", ErrMixed, o.Path)
		}
	}
	return r.took(newest, systemHost, 0)
}

// noteDamage keeps a salvaged replica, which may be nil, from counting toward its shard's majority.
func (r *Recovered) noteDamage(replica *replica, host string) {
	if replica == nil || replica.Damage() == nil {
		return
	}
	id := replica.Replica().ShardID()
	r.Damaged = append(r.Damaged, Damaged{ShardID: id, Path: replica.of.Path, Reason: replica.Damage()})
	delete(replica.of.replicas[host], id)
}

// took records the replica from which a shard is recovered. host names the Raft host of the shard's replicas.
func (r *Recovered) took(from *replica, host string, rev int64) error {
	s := Shard{
		ID: from.Replica().ShardID(), Path: from.of.Path, ReplicaID: from.Replica().ReplicaID(),
		Last: from.Last(), Replayed: from.Behind(), Revision: rev,
	}
	voters, err := from.Voters()
	if err != nil {
		return fmt.Errorf("%s: %w; or %s", s.Path, err, leaveOut)
	}
	s.Replicas = len(voters)
	if r.system.Placement.Factor != 0 && host == dataHost {
		s.Replicas = max(s.Replicas, len(r.system.StoringNodes(s.ID))) // the log may end before replicas were added
	} else if from.Damage() != nil {
		s.Replicas = max(s.Replicas, len(r.system.Nodes)-len(r.system.Standbys()))
	}
	for _, o := range r.directories {
		// A replica that was replaced while its node was down still takes itself for a voter.
		if id := o.replicas[host][s.ID]; voters[id] && !r.system.Dropped(s.ID, id) {
			s.Seen++
		}
	}
	r.Shards = append(r.Shards, s)
	return nil
}

// Close gives the directories back.
func (r *Recovered) Close() error {
	var errs []error
	for _, o := range r.directories {
		errs = append(errs, o.close())
	}
	return errors.Join(errs...)
}
