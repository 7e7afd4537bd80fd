package restore

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/system"
)

// Options configure Load.
type Options struct {
	// ReplicaID is that of the node's replicas.
	ReplicaID uint64
	// Splits are those that the cluster will be made with.
	Splits [][]byte
	// Omitted are the IDs of the shards that the node does not hold.
	Omitted map[uint64]bool
	// NoQuotas drops the tenant quotas.
	NoQuotas bool
	// Bump is added to the revision that follows the backup's.
	Bump int64
	// MarkCompacted compacts everything below the new revision, not only below the one that follows the backup's.
	MarkCompacted bool
}

// batchBytes is about how much is written at once.
const batchBytes = 4 << 20

// Load writes the state of all replicas of a node from a backup of size bytes. No replica may have been opened. The state
// is durable once db has been flushed. After an error it is unusable.
func Load(db *pebble.DB, r io.Reader, size int64, o Options) error {
	return load(db, r, size, o, func(keys *pebble.Batch) error { return keys.Commit(pebble.NoSync) })
}

// load is Load that passes the keys to writeKeys, in the order of the backup. All other records go to db.
func load(db *pebble.DB, r io.Reader, size int64, o Options, writeKeys func(*pebble.Batch) error) error {
	l := &loader{
		batch: db.NewBatch(), keyBatch: db.NewBatch(), discarded: db.NewBatch(), writeKeys: writeKeys,
		shardMap: shardmap.FirstMap(o.Splits), shards: make(map[uint64]*dataShard), users: auth.New(),
	}
	defer func() { _, _, _ = l.batch.Close(), l.keyBatch.Close(), l.discarded.Close() }()
	for i := range len(o.Splits) + 1 {
		id := shardmap.FirstDataShard + uint64(i)
		prefix := raft.Prefix(id, o.ReplicaID)
		leases, err := lease.Open(db, prefix)
		if err != nil {
			return err
		}
		l.shards[id] = &dataShard{id: id, leases: leases, keys: mvcc.NewRestorer(prefix), batch: l.batch, keyBatch: l.keyBatch}
		if o.Omitted[id] {
			l.shards[id].batch, l.shards[id].keyBatch = l.discarded, l.discarded
		}
	}
	var quotas quota.Table
	summary, err := backup.Read(r, size, backup.Contents{
		Revision: l.revision, Lease: l.lease, Auth: l.auth, Role: l.role, User: l.user, Key: l.key,
		Quota: func(q quota.Quota) { quotas = quotas.With(q) },
	})
	if err != nil {
		return err
	}
	if err := writeKeys(l.keyBatch); err != nil {
		return err
	}
	if o.NoQuotas {
		quotas = quota.Table{}
	}
	// The next revision has no changes, so a watch from it misses nothing. A watch from the backup's revision fails as
	// compacted, because that revision may have had more changes than the backup shows.
	compact := max(summary.Revision, 1) + 1
	rev := compact + o.Bump
	if o.MarkCompacted {
		compact = rev
	}
	for _, s := range l.shards {
		if err := s.keys.Finish(s.batch, rev, compact); err != nil {
			return err
		}
	}
	order := system.OrderRecord{Compacted: compact}
	if len(l.shards) > 1 {
		order = system.OrderRecord{Begun: true, Limit: rev, Base: rev, Compacted: compact}
	}
	if err := system.Restore(l.batch, raft.Prefix(shardmap.SystemShard, o.ReplicaID), l.users, order); err != nil {
		return err
	}
	if err := system.RestoreQuotas(l.batch, raft.Prefix(shardmap.SystemShard, o.ReplicaID), quotas); err != nil {
		return err
	}
	return l.batch.Commit(pebble.NoSync)
}

// ErrLost is returned for a state that no longer has what Load wrote.
var ErrLost = errors.New("the keys that were restored from a backup are missing")

// CheckLoaded refuses the state of a restored node if Pebble has lost the tables of Load. The Raft logs do not
// have that data, so their replay would leave a partial store. Load writes the system shard last.
func CheckLoaded(db pebble.Reader) error {
	replicas, err := raft.ReplicasIn(db)
	if _, ok := replicas[shardmap.SystemShard]; err == nil && !ok {
		return ErrLost
	}
	return err
}

// dataShard is a data shard in the making.
type dataShard struct {
	id     uint64
	leases *lease.Table
	keys   *mvcc.Restorer
	// batch and keyBatch are the loader's, or its discarded batch.
	batch, keyBatch *pebble.Batch
}

type loader struct {
	// keyBatch has the keys that writeKeys has not got yet, and batch all other records.
	batch, keyBatch *pebble.Batch
	writeKeys       func(*pebble.Batch) error

	shardMap shardmap.Map
	shards   map[uint64]*dataShard
	users    *auth.State
	rev      int64
	// discarded takes the writes to omitted shards, whose lease tables still decide the incarnations.
	discarded *pebble.Batch
}

// owner returns the shard that owns the first of positions.
func (l *loader) owner(s keys.Span) *dataShard {
	return l.shards[l.shardMap.Locate(s.Start, s.End)[0].Shard]
}

func (l *loader) revision(rev int64) error {
	l.rev = rev
	return nil
}

// lease grants leases in the order of the backup, which decides the pairs (lease.GrantOrder).
func (l *loader) lease(r *pb.LeaseGrantRequest) error {
	s := l.owner(keys.LeasePositions(r.ID))
	_, err := s.leases.Grant(s.batch, r.ID, r.TTL)
	return err
}

func (l *loader) auth(s *pb.AuthStatusResponse) error {
	l.users.Enabled, l.users.Revision = s.Enabled, s.AuthRevision
	if s.Enabled {
		l.users.Epoch = 1 // the shards get their auth epoch barriers below
	}
	return nil
}

func (l *loader) role(r *authpb.Role) error {
	role := auth.RoleOf(r)
	l.users.Roles[role.Name] = role
	return nil
}

func (l *loader) user(u *authpb.User) error {
	user := auth.UserOf(u)
	l.users.Users[user.Name] = user
	return nil
}

func (l *loader) key(kv *mvccpb.KeyValue) error {
	if kv.ModRevision > l.rev || kv.ModRevision < 1 || len(kv.Key) == 0 {
		return fmt.Errorf("%w: key %q has revision %d", backup.ErrDamaged, kv.Key, kv.ModRevision)
	}
	s := l.owner(keys.Positions(keys.Point(kv.Key)))
	if err := s.keys.Put(s.keyBatch, kv); err != nil {
		return err
	}
	if kv.Lease != 0 {
		if owning := l.owner(keys.LeasePositions(kv.Lease)); owning != s {
			if err := l.shadow(owning, s, kv.Lease); err != nil {
				return fmt.Errorf("lease %x of key %q: %w", kv.Lease, kv.Key, err)
			}
		}
	}
	l.discarded.Reset()
	if l.keyBatch.Len() < batchBytes {
		return nil
	}
	if err := l.writeKeys(l.keyBatch); err != nil {
		return err
	}
	l.keyBatch.Reset()
	return nil
}

// shadow creates a lease's shadow on a shard that has one of its keys, and registers that shard with the owning shard.
func (l *loader) shadow(owning, s *dataShard, id int64) error {
	incarnation, err := owning.leases.Register(owning.batch, id, s.id)
	if err != nil {
		return err
	}
	return s.leases.MakeShadow(s.batch, lease.Ref{ID: id, Incarnation: incarnation})
}
