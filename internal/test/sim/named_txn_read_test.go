package sim

import (
	"errors"
	"fmt"
	"math"
	"testing"

	raftpb "github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
)

// These tests compare a range inside a transaction with the same range alone. Node 2 leads and writes, and node 1 reads.

// inEveryLayout runs a test with one shard and with four, which are local to node 1, remote, or both.
func inEveryLayout(t *testing.T, fn func(c *cluster)) {
	t.Helper()
	for name, o := range map[string]options{
		"one local shard":    {},
		"one remote shard":   {hides: hideAllOnFirst},
		"four local shards":  {splits: fourShards},
		"four remote shards": {splits: fourShards, hides: hideAllOnFirst},
		"four mixed shards":  {splits: fourShards, hides: func(node, id uint64) bool { return node == 1 && id == shardB }},
	} {
		t.Run(name, func(t *testing.T) {
			o.seed = testenv.Seed(t)
			o.snapshotEntries = never
			untilShown(t, o, func(c *cluster) {
				c.placeAll(c.nodes[1])
				fn(c)
			})
		})
	}
}

func thenOps(ops ...*pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: ops} }

// elseOps returns a transaction whose compare fails, so that it runs ops instead of skipped.
func elseOps(skipped *pb.RequestOp, ops ...*pb.RequestOp) *pb.TxnRequest {
	exists := &pb.Compare{Key: []byte("a/absent"), Target: pb.Compare_VERSION, Result: pb.Compare_GREATER}
	return &pb.TxnRequest{Compare: []*pb.Compare{exists}, Success: []*pb.RequestOp{skipped}, Failure: ops}
}

func nestedTxn(req *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: req}}
}

func serializableAt(key string, rev int64) *pb.RequestOp {
	return wrapRange(&pb.RangeRequest{Key: []byte(key), Revision: rev, Serializable: true})
}

func blindPut(key string) *pb.RequestOp { return wrapPut(&pb.PutRequest{Key: []byte(key)}) }

// txnForms put a read into a transaction, as the last operation that runs. Their writes lie outside its range.
var txnForms = map[string]func(read *pb.RequestOp) *pb.TxnRequest{
	"then":                  func(r *pb.RequestOp) *pb.TxnRequest { return thenOps(r) },
	"else":                  func(r *pb.RequestOp) *pb.TxnRequest { return elseOps(serializableAt("a/1", 0), r) },
	"else of a future read": func(r *pb.RequestOp) *pb.TxnRequest { return elseOps(serializableAt("a/1", math.MaxInt64), r) },
	"else of an old read":   func(r *pb.RequestOp) *pb.TxnRequest { return elseOps(serializableAt("a/1", 1), r) },
	"else of a write":       func(r *pb.RequestOp) *pb.TxnRequest { return elseOps(blindPut("a"), r) },
	"after a read":          func(r *pb.RequestOp) *pb.TxnRequest { return thenOps(serializableAt("c", 0), r) },
	"nested":                func(r *pb.RequestOp) *pb.TxnRequest { return thenOps(nestedTxn(elseOps(serializableAt("a/1", 0), r))) },
	"after a write":         func(r *pb.RequestOp) *pb.TxnRequest { return thenOps(blindPut("a"), r) },
	"after a distant write": func(r *pb.RequestOp) *pb.TxnRequest { return thenOps(blindPut("c"), r) },
	"nested after a write":  func(r *pb.RequestOp) *pb.TxnRequest { return thenOps(blindPut("a"), nestedTxn(thenOps(r))) },
	"after an empty delete": func(r *pb.RequestOp) *pb.TxnRequest {
		return thenOps(wrapDelete(&pb.DeleteRangeRequest{Key: []byte("a/2"), RangeEnd: []byte("a/1")}), r)
	},
}

// lastRange returns the response of a transaction's last operation, which is a range or a transaction that ends in one.
func lastRange(resp *pb.TxnResponse) *pb.RangeResponse {
	last := resp.Responses[len(resp.Responses)-1]
	if nested := last.GetResponseTxn(); nested != nil {
		return lastRange(nested)
	}
	return last.GetResponseRange()
}

// wantSameAlone sends txn and then the range that it ends in, and compares the responses without their headers.
func (p *process) wantSameAlone(name string, txn *pb.TxnRequest, req *pb.RangeRequest, wantErr error) {
	c := p.node.c
	resp, txnErr := direct.To(p.router).Txn(c.ctx, txn)
	alone, err := p.router.Range(c.ctx, req)
	if !errors.Is(txnErr, wantErr) || !errors.Is(err, wantErr) {
		c.tb.Errorf("%s, %v: got %v in the transaction and %v alone, want %v", name, req, txnErr, err, wantErr)
		return
	}
	if wantErr != nil {
		return
	}
	inside := lastRange(resp)
	if inside.Header.Revision < req.Revision {
		c.tb.Errorf("%s, %v: the header has revision %d", name, req, inside.Header.Revision)
	}
	inside.Header = alone.Header
	if !proto.Equal(inside, alone) {
		c.tb.Errorf("%s, %v: got %v in the transaction and %v alone", name, req, inside, alone)
	}
}

// inEveryForm calls fn for both consistencies of a key, a range in one shard, a range over two and an empty range.
func inEveryForm(fn func(name string, form func(*pb.RequestOp) *pb.TxnRequest, req *pb.RangeRequest)) {
	for name, form := range txnForms {
		for _, span := range [][2]string{{"b/1", ""}, {"a/", "a0"}, {"a/", "b0"}, {"a/2", "a/1"}} {
			for _, serializable := range []bool{false, true} {
				fn(name, form, &pb.RangeRequest{Key: []byte(span[0]), RangeEnd: []byte(span[1]), Serializable: serializable})
			}
		}
	}
}

func TestRangeOptionsInTransactions(t *testing.T) {
	inEveryLayout(t, func(c *cluster) {
		var revs []int64
		for i, key := range []string{"b/2", "a/2", "b/1", "a/1", "a/3", "b/2", "a/2"} {
			revs = append(revs, c.node(2).put(c.tb, key, fmt.Sprint(i*3%7)))
		}
		c.node(2).compact(c.tb, revs[2])
		c.node(1).read(c.tb, "a", "e") // so that serializable reads are current
		for _, row := range []struct {
			options *pb.RangeRequest
			err     error
		}{
			{options: &pb.RangeRequest{Limit: 2, KeysOnly: true, SortOrder: pb.RangeRequest_DESCEND}},
			{options: &pb.RangeRequest{CountOnly: true}},
			{options: &pb.RangeRequest{Limit: 2, SortTarget: pb.RangeRequest_VALUE, SortOrder: pb.RangeRequest_ASCEND}},
			{options: &pb.RangeRequest{Limit: 1, SortTarget: pb.RangeRequest_VERSION}},
			{options: &pb.RangeRequest{SortTarget: pb.RangeRequest_CREATE, MinModRevision: revs[3], MaxModRevision: revs[5]}},
			{options: &pb.RangeRequest{SortTarget: pb.RangeRequest_MOD, MinCreateRevision: revs[1], MaxCreateRevision: revs[3]}},
			{options: &pb.RangeRequest{Revision: revs[3]}},
			{options: &pb.RangeRequest{Revision: revs[1]}, err: mvcc.ErrCompacted},
			{options: &pb.RangeRequest{Revision: 1 << 40}, err: mvcc.ErrFutureRev},
		} {
			inEveryForm(func(name string, form func(*pb.RequestOp) *pb.TxnRequest, req *pb.RangeRequest) {
				proto.Merge(req, row.options)
				c.node(1).wantSameAlone(name, form(wrapRange(req)), req, row.err)
			})
		}
	})
}

// putUnseen writes a key in the last shard, and returns its revision. The replica that serves node 1's reads of that
// shard misses the write until the leader sends it again.
func (c *cluster) putUnseen() int64 {
	serving := uint64(1)
	if hides := c.options.hides; hides != nil && hides(1, shardD) {
		serving = 3
		c.onlyThrough(serving)
	}
	c.net.setDecide(func(l link, system bool, _ *raftpb.Message) fate { return fate{lose: !system && l.to == serving} })
	defer c.net.setDecide(nil)
	return c.node(2).put(c.tb, "d/newest", "")
}

// As in clientv3's STM, a read names a revision that another node has returned.
func TestTransactionReadsAtAnotherNodesRevision(t *testing.T) {
	inEveryLayout(t, func(c *cluster) {
		c.node(2).put(c.tb, "a/1", "1")
		c.node(2).put(c.tb, "b/1", "2")
		inEveryForm(func(name string, form func(*pb.RequestOp) *pb.TxnRequest, req *pb.RangeRequest) {
			req.Revision = c.putUnseen()
			c.node(1).wantSameAlone(name, form(wrapRange(req)), req, nil)
		})
	})
}

func TestSerializableReadsAtAnotherNodesRevision(t *testing.T) {
	inEveryLayout(t, func(c *cluster) {
		for kind := range 3 {
			req := serializableRange("d/newest", "")
			req.Revision = c.putUnseen()
			resp, err := c.node(1).readBy(c.ctx, kind, req)
			if err != nil || len(resp.Kvs) != 1 || resp.Kvs[0].ModRevision != req.Revision {
				c.tb.Errorf("read of kind %d at %d: %v, %v", kind, req.Revision, resp, err)
			}
		}
	})
}

// A revision in the branch that does not run must not make a serializable transaction need a quorum.
func TestSkippedRevisionNeedsNoQuorum(t *testing.T) {
	inEveryLayout(t, func(c *cluster) {
		c.node(1).put(c.tb, "a/1", "1")
		c.net.setDecide(func(link, bool, *raftpb.Message) fate { return fate{lose: true} })
		c.eventually("a serializable transaction succeeds", func() bool {
			_, err := direct.To(c.node(1).router).Txn(c.ctx, elseOps(serializableAt("a/1", math.MaxInt64), serializableAt("a/1", 0)))
			return err == nil
		})
	})
}
