package tenant

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/peertest"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/system"
)

// cluster is three gateways in fake time. The first leads the only shard, which the cluster itself implements.
// The third has no replica.
type cluster struct {
	t     *testing.T
	nodes []*Enforcer
	state atomic.Pointer[system.State]
	log   strings.Builder

	mu    sync.Mutex
	db    *pebble.DB
	store *mvcc.Store

	silent          atomic.Bool
	reads, confirms atomic.Int64
	historyFloor    int64
	// lag is the duration of a read barrier. deposed makes the second node the leader.
	lag     atomic.Int64
	deposed atomic.Bool
}

func run(t *testing.T, test func(*cluster), quotas ...quota.Quota) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t}
		var err error
		c.db, err = pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
		c.must(err)
		defer c.db.Close()
		c.store, err = mvcc.Open(c.db, []byte("s"))
		c.must(err)
		c.state.Store(&system.State{Map: shardmap.FirstMap(nil), Nodes: map[uint64]system.NodeRecord{1: {}, 2: {}, 3: {}}})
		for _, q := range quotas {
			c.set(q)
		}
		log := slog.New(slog.NewTextHandler(&c.log, nil))
		for node := range uint64(3) {
			e := Start(Config{
				Self: node + 1, State: c.state.Load, Log: log, Leader: c.leader,
				Replica: func(uint64) Replica {
					if node == 2 {
						return nil
					}
					return c
				},
				Mesh: peertest.Mesh(func(ctx context.Context, node uint64, r []byte) ([]byte, error) {
					return peertest.Handle(ctx, c.nodes[node-1], r), nil
				}),
			})
			t.Cleanup(e.Close)
			c.nodes = append(c.nodes, e)
		}
		c.state.Store(c.state.Load()) // publishes nodes to the enforcers
		test(c)
	})
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) set(q quota.Quota) {
	s := *c.state.Load()
	s.Quotas = s.Quotas.With(q)
	c.state.Store(&s)
}

func (c *cluster) Confirm(ctx context.Context) (uint64, error) {
	c.confirms.Add(1)
	if c.silent.Load() {
		return 0, raft.ErrNotLeader
	}
	timing.Sleep(ctx, time.Duration(c.lag.Load()))
	return 0, ctx.Err()
}

func (c *cluster) leader(uint64) uint64 {
	if c.deposed.Load() {
		return 2
	}
	return 1
}

func (c *cluster) Between(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
}

func (c *cluster) Store() *mvcc.Store { return c.store }

func (c *cluster) apply(command func(*mvcc.Writer) error) {
	c.Between(func() {
		b := c.db.NewBatch()
		defer b.Close()
		w := c.store.NewWriter(b, nil)
		c.must(errors.Join(command(w), w.Finish(), b.Commit(pebble.NoSync)))
		w.Publish()
	})
}

func (c *cluster) admit(node int, txn *pb.TxnRequest) (*Ticket, error) {
	return c.nodes[node].Admit(c.t.Context(), Write{
		Txn: txn, HistoryFloor: c.historyFloor,
		Read: func(ctx context.Context, txn *pb.TxnRequest) (*pb.TxnResponse, error) {
			c.reads.Add(1)
			v := c.store.View()
			defer v.Close()
			return v.Txn(ctx, txn)
		},
	})
}

// write returns the limit that rejected a write, or "".
func (c *cluster) write(node int, txn *pb.TxnRequest) Limit {
	ticket, err := c.admit(node, txn)
	if over := (*ExceededError)(nil); errors.As(err, &over) {
		return over.Limit
	}
	c.must(err)
	var resp *pb.TxnResponse
	c.apply(func(w *mvcc.Writer) error {
		resp, err = w.Txn(txn, mvcc.Opts{Want: true})
		return err
	})
	ticket.Done(resp)
	return ""
}

// want writes through a gateway that does not lead.
func (c *cluster) want(limit Limit, txn *pb.TxnRequest) {
	c.t.Helper()
	if got := c.write(1, txn); got != limit {
		c.t.Fatalf("%v: exceeded %q, want %q", txn, got, limit)
	}
}

// put returns a write whose key and value together have size bytes.
func put(key string, size int) *pb.TxnRequest {
	r := &pb.PutRequest{Key: []byte(key), Value: make([]byte, size-len(key))}
	return &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: r}}}}
}

func del(key string) *pb.TxnRequest {
	r := &pb.DeleteRangeRequest{Key: []byte(key)}
	return &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}}}
}

func nested(txns ...*pb.TxnRequest) (ops []*pb.RequestOp) {
	for _, txn := range txns {
		ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}})
	}
	return ops
}

func ifAbsent(key string, then *pb.TxnRequest, otherwise ...*pb.TxnRequest) *pb.TxnRequest {
	absent := &pb.Compare{Key: []byte(key), Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}
	return &pb.TxnRequest{Compare: []*pb.Compare{absent}, Success: nested(then), Failure: nested(otherwise...)}
}
