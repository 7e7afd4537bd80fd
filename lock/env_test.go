package lock

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/fixedlayout"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	testenv.CollectLess()
	m.Run()
}

const hostID = "00000000-0000-4000-8000-000000000001"

// env is a service over a real keyspace, a real router and real shards, on memory file systems and in fake
// time.
type env struct {
	*Service
	keyspace *keyspace.Keyspace
	router   *router.Router
	shards   map[uint64]*shard.Data
	t        *testing.T

	// proofs, txns, reads and peeks count the calls of the service.
	proofs, txns, reads, peeks atomic.Int64
	// renewals counts those of leases, aheads those that are proved later.
	renewals, aheads atomic.Int64
	// hidden, if set, says which ranges nobody may read.
	hidden func(*pb.RangeRequest) bool
	// stuck has transactions wait for a majority that does not come.
	stuck atomic.Bool
	// proving, if set, runs before a proof, and peeked after the queue was read.
	proving, peeked func()
	// peekTimeouts is how many of the next reads of a queue time out.
	peekTimeouts atomic.Int64
	// peekRefusals is how many of them are too large.
	peekRefusals atomic.Int64
	// passing, if set, runs before what was asked ahead is proved, and unproved keeps it from being that.
	passing  func()
	unproved bool
	// applied counts the commands that the shards apply.
	applied *commandCount
	// inSteps makes the lock commands with a key unsupported.
	inSteps bool
	// failRenewal, if set, can fail the renewal of a lease.
	failRenewal func(id int64) error
	// keysRead counts the keys that reads return.
	keysRead atomic.Int64
	// floor is the token floor.
	floor atomic.Int64
	// stale, if set, is what this node knows of the queue.
	stale *pb.RangeResponse
}

// whole is a map of one shard, split one where the queue of "l" is divided.
var (
	whole = shardmap.Map{{Start: []byte{}, Shard: 2}}
	split = shardmap.FirstMap([][]byte{[]byte("l/4")})
)

// run runs a test of a service over the shards of a map.
func run(t *testing.T, m shardmap.Map, test func(*env)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		applied := &commandCount{}
		r, shards, end := startRouter(t, m, applied)
		defer end()
		e := &env{router: r, shards: shards, t: t, applied: applied}
		e.keyspace = newKeyspace(r, &e.floor)
		e.Service = New(e.config())
		defer pause() // who still waited leaves
		defer e.Close()
		test(e)
	})
}

// runInSteps runs a test on one shard that declares the lock commands with a key unsupported, as across a split point.
func runInSteps(t *testing.T, test func(*env)) {
	t.Helper()
	run(t, whole, func(e *env) {
		e.inSteps = true
		test(e)
	})
}

// config is that of a service of a node which is alone.
func (e *env) config() Config {
	return Config{
		Keyspace: observed{e.keyspace, e}, Patience: time.Second, Now: time.Now, ShardOf: e.router.ShardOfKey,
		Local: func([]byte) bool { return true },
	}
}

// newKeyspace returns the server's keyspace for a cluster without alarms and users, whose shortest TTL is one second.
func newKeyspace(r keyspace.Router, floor *atomic.Int64) *keyspace.Keyspace {
	checked := make(chan struct{})
	close(checked)
	return keyspace.New(keyspace.Config{
		Router: r, Cluster: quietCluster{floor: floor}, Compactor: idleCompactor{}, RollbackChecked: checked,
		Budgets: budget.NewSet(budget.Limits{}), Election: 100 * time.Millisecond, Log: slog.Default(),
	})
}

// quietCluster has no alarms, and was last restored at the revision floor.
type quietCluster struct {
	keyspace.Cluster

	floor *atomic.Int64
}

func (quietCluster) ClusterID() uint64         { return 1 }
func (quietCluster) MemberID() uint64          { return 1 }
func (quietCluster) Term() uint64              { return 1 }
func (quietCluster) Alarms() []*pb.AlarmMember { return nil }
func (quietCluster) Suspect() bool             { return false }

func (c quietCluster) State() *system.State {
	return &system.State{Cluster: system.ClusterRecord{FirstRevision: c.floor.Load(), Version: system.Version}}
}

type idleCompactor struct{ keyspace.Compactor }

func (idleCompactor) Admit(context.Context, router.Mode, proto.Message) error { return nil }
func (idleCompactor) NoteWrite()                                              {}

// runBoth runs a test on one shard and on several.
func runBoth(t *testing.T, test func(*env)) {
	t.Helper()
	t.Run("one shard", func(t *testing.T) { run(t, whole, test) })
	t.Run("a divided queue", func(t *testing.T) { run(t, split, test) })
}

func startRouter(t *testing.T, m shardmap.Map, applied shard.Observer) (_ *router.Router, shards map[uint64]*shard.Data, end func()) {
	t.Helper()
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), FormatMajorVersion: pebble.FormatNewest})
	check(t, err)
	host, err := raft.OpenHost(raft.HostConfig{
		Dir: "/raft", Name: "test", NodeHostID: hostID, Address: "here",
		Resolve:      func(id string) (string, bool) { return "here", id == hostID },
		DeploymentID: 1, LogShards: 1, Tick: 10 * time.Millisecond, HeartbeatTicks: 1, ElectionTicks: 10,
		DB: db, Syncer: raft.NewSyncer(db), StateFS: vfs.NewMem(), TempDir: "tmp", RaftFS: raftvfs.NewMem(),
		Log: slog.New(slog.DiscardHandler),
	})
	check(t, err)
	order := &tally{last: 1}
	shards = make(map[uint64]*shard.Data)
	for _, p := range m {
		if shards[p.Shard] != nil {
			continue
		}
		d, err := shard.Start(host, shard.DataConfig{ShardID: p.Shard, ReplicaID: 1, Members: map[uint64]string{1: hostID}, Oracle: order, Observer: applied})
		check(t, err)
		shards[p.Shard] = d
		caller := raft.Caller[*shard.Data]{Replica: d.Replica(), Here: d}
		check(t, caller.Again(t.Context(), func(ctx context.Context, d *shard.Data) error {
			return d.GiveDescriptor(ctx, shard.Descriptor{Ordered: len(m) > 1, Owned: m.Owned(p.Shard)})
		}))
	}
	r := router.New(router.Config{
		System: fixedMap{system.State{Cluster: system.ClusterRecord{Version: system.Version}, Map: m, Order: system.OrderRecord{Compacted: -1}}}, Order: order,
		Replicas: fixedlayout.New(&system.State{Map: m}, shards), CrossShardWrites: true, Timeout: 7 * time.Second,
	})
	for _, d := range shards {
		d.Connect(r)
	}
	return r, shards, func() {
		r.Close()
		host.Close()
		for _, d := range shards {
			d.Close()
		}
		check(t, db.Close())
	}
}

// fixedMap is a map that does not change.
type fixedMap struct{ state system.State }

func (m fixedMap) State() *system.State { return &m.state }

// tally is an oracle that always leads.
type tally struct {
	mu   sync.Mutex
	last int64
}

func (o *tally) Ask(_ context.Context, count int, _ raft.Leading) (raft.Block, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	first := o.last + 1
	o.last += int64(count)
	return raft.Block{First: first, Newest: o.last}, nil
}

func (*tally) IsOracle() bool { return true }

func (o *tally) Newest(ctx context.Context) (raft.Block, error) { return o.Ask(ctx, 0, raft.Leading{}) }

func (*tally) CheckClaims(_ context.Context, claims []raft.Claim) (raft.Since, []bool, error) {
	return raft.Since{}, make([]bool, len(claims)), nil
}

func (*tally) Compact(context.Context, int64) (bool, error) { return true, nil }

// observed is the keyspace of an env, which counts and holds its calls.
type observed struct {
	Keyspace

	e *env
}

func (o observed) Write(ctx context.Context, b router.Batch) {
	e, w := o.e, b.Writes[0]
	if c, _ := w.Request.(*lockcmd.Command); e.inSteps && len(c.GetKey()) > 0 {
		w.Result = &lockcmd.Result{Status: lockcmd.Unsupported}
		return
	}
	if _, deletion := w.Request.(*pb.DeleteRangeRequest); !deletion {
		e.txns.Add(1)
		if e.stuck.Load() {
			<-ctx.Done()
			b.Fail(ctx.Err())
			return
		}
	}
	o.Keyspace.Write(ctx, b)
}

func (o observed) Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	switch e := o.e; {
	case q.Consistency == router.Peek:
		return o.peek(ctx, q)
	case q.Consistency == router.Hint && e.stale != nil:
		return e.stale, nil
	case q.Consistency == router.Hint:
	case q.Consistency == router.InShard && q.Filter != router.Queue:
		e.proofs.Add(1)
		if e.proving != nil {
			e.proving()
		}
	default:
		e.reads.Add(1)
		if q.Filter == router.AllKeys && e.hidden != nil && e.hidden(q.Range) {
			return nil, auth.ErrPermissionDenied
		}
		return e.counted(o.Keyspace.Read(ctx, q))
	}
	return o.Keyspace.Read(ctx, q)
}

func (o observed) peek(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	e := o.e
	e.peeks.Add(1)
	if e.peekRefusals.Add(-1) >= 0 {
		return nil, budget.ErrTooLarge
	}
	if e.peekTimeouts.Add(-1) >= 0 {
		return nil, raft.ErrTimeout
	}
	if e.stale != nil {
		return e.stale, nil
	}
	resp, err := e.counted(o.Keyspace.Read(ctx, q))
	if e.peeked != nil {
		e.peeked()
	}
	return resp, err
}

func (o observed) ReadAsServer(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	o.e.proofs.Add(1)
	return o.Keyspace.ReadAsServer(ctx, q)
}

func (o observed) LeaseRenew(ctx context.Context, id int64, admit router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	e := o.e
	e.renewals.Add(1)
	if e.failRenewal != nil {
		if err := e.failRenewal(id); err != nil {
			return nil, err
		}
	}
	return o.Keyspace.LeaseRenew(ctx, id, admit)
}

func (o observed) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved router.RangeFunc, err error) {
	e := o.e
	e.aheads.Add(1)
	ttl, passed, err := o.Keyspace.LeaseRenewAhead(ctx, id, key)
	return ttl, func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		if e.passing != nil {
			e.passing()
		}
		if e.unproved {
			return nil, nil
		}
		return passed(ctx, r)
	}, err
}

func (e *env) counted(resp *pb.RangeResponse, err error) (*pb.RangeResponse, error) {
	e.keysRead.Add(int64(len(resp.GetKvs())))
	return resp, err
}

// commandCount is a shard.Observer that counts commands.
type commandCount struct{ atomic.Int64 }

func (c *commandCount) Applied(string, bool, time.Duration)            { c.Add(1) }
func (*commandCount) LeaseGranted(int64)                               {}
func (*commandCount) LeasesEnded(int, int)                             {}
func (*commandCount) LeaseRenewed()                                    {}
func (*commandCount) LeaseExpired(int64, bool)                         {}
func (*commandCount) KeyExpired(int64, []byte, int64, bool)            {}
func (*commandCount) KeyDetached(int64, []byte, int64)                 {}
func (*commandCount) PhysicallyCompacted(time.Duration, time.Duration) {}

func (e *env) grant(ids ...int64) {
	e.t.Helper()
	for _, id := range ids {
		_, err := e.router.LeaseGrant(e.ctx(), &pb.LeaseGrantRequest{ID: id, TTL: 3600})
		check(e.t, err)
	}
}

func (e *env) revoke(id int64) {
	e.t.Helper()
	_, err := e.router.LeaseRevoke(e.ctx(), &pb.LeaseRevokeRequest{ID: id})
	check(e.t, err)
}

func (e *env) ctx() context.Context { return auth.With(e.t.Context(), auth.Identity{}) }

// keys returns the keys of a queue in order.
func (e *env) keys(name string) (all []string) {
	e.t.Helper()
	r := oldest(prefixOf([]byte(name)))
	r.Limit = 0
	resp, err := e.router.Range(e.ctx(), r)
	check(e.t, err)
	for _, kv := range resp.Kvs {
		all = append(all, string(kv.Key))
	}
	return all
}

// locking is a call of Lock that is under way.
type locking struct {
	cancel context.CancelFunc
	done   chan struct{}
	held   Held
	err    error
}

// lock calls Lock, and returns when it is answered or waits.
func (e *env) lock(name string, lease int64) *locking {
	ctx, cancel := context.WithCancel(e.ctx())
	l := &locking{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(l.done)
		l.held, l.err = e.Lock(ctx, []byte(name), lease)
	}()
	inQueue()
	return l
}

// answered reports whether the call has been.
func (l *locking) answered() bool {
	pause()
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

// wantHeld fails the test unless the lock was given to the call.
func (e *env) wantHeld(l *locking) Held {
	e.t.Helper()
	if !l.answered() {
		e.t.Fatal("the lock was not given")
	}
	check(e.t, l.err)
	return l.held
}

func (e *env) wantWaiting(ls ...*locking) {
	e.t.Helper()
	for _, l := range ls {
		if l.answered() {
			e.t.Fatalf("did not wait: %+v, %v", l.held, l.err)
		}
	}
}

func (e *env) wantErr(l *locking, want error) {
	e.t.Helper()
	if !l.answered() {
		e.t.Fatalf("still waits, want %v", want)
	}
	if !errors.Is(l.err, want) {
		e.t.Fatalf("got %+v, %v, want %v", l.held, l.err, want)
	}
}

func (e *env) unlock(key string) {
	e.t.Helper()
	_, err := e.Unlock(e.ctx(), []byte(key))
	check(e.t, err)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// inQueue waits until who has asked for a lock is in the queue: a place behind others may wait for a moment to
// be written with something else.
func inQueue() {
	synctest.Sleep(5 * time.Millisecond)
}

// pause waits until nothing goes on any more. Watches over several shards ask for promises
// every few milliseconds.
func pause() {
	synctest.Sleep(50 * time.Millisecond)
}

// releaseError returns the error of a release.
func releaseError(_ int, err error) error { return err }
