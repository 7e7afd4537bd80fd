package mvcc

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Put applies a put. It may reject it with ErrLeaseNotFound or ErrKeyNotFound.
func (w *Writer) Put(req *pb.PutRequest, o Opts) (*pb.PutResponse, error) {
	w.begin(o)
	defer w.end()
	if err := w.checkPut(req); err != nil {
		return nil, err
	}
	var resp *pb.PutResponse
	if o.Want {
		resp = &pb.PutResponse{Header: &pb.ResponseHeader{}}
	}
	if err := w.put(req, resp); err != nil {
		return nil, fmt.Errorf("put %q: %w", req.Key, err)
	}
	return resp, nil
}

// DeleteRange applies a delete of all keys in a range.
func (w *Writer) DeleteRange(req *pb.DeleteRangeRequest, o Opts) (*pb.DeleteRangeResponse, error) {
	w.begin(o)
	defer w.end()
	var resp *pb.DeleteRangeResponse
	if o.Want {
		resp = &pb.DeleteRangeResponse{Header: &pb.ResponseHeader{}}
	}
	if err := w.deleteRange(req, resp); err != nil {
		return nil, fmt.Errorf("delete %q: %w", req.Key, err)
	}
	if resp != nil {
		resp.Header.Revision = w.headerRev()
	}
	return resp, nil
}

// DeleteKeys deletes the keys of an expired or revoked lease, in key order and at one revision. It skips keys that do
// not exist. It returns the resulting revision and the number of keys deleted.
func (w *Writer) DeleteKeys(victims [][]byte, o Opts) (rev int64, n int, err error) {
	w.begin(o)
	defer w.end()
	sorted := slices.SortedFunc(slices.Values(victims), bytes.Compare)
	for _, key := range sorted {
		old := w.get(key)
		if old == nil {
			continue
		}
		if err := w.deleteKey(old); err != nil {
			return 0, 0, fmt.Errorf("delete %q: %w", key, err)
		}
		n++
	}
	if n > 0 {
		w.counters.leaseDeletes.Add(1)
	}
	return w.headerRev(), n, nil
}

// Txn applies a transaction. It validates the whole chosen branch before it runs the first operation, so a rejection
// (ErrCompacted, ErrFutureRev, ErrLeaseNotFound, ErrKeyNotFound, ErrEmptyOp) changes no key.
func (w *Writer) Txn(req *pb.TxnRequest, o Opts) (*pb.TxnResponse, error) {
	w.begin(o)
	defer w.end()
	b, err := w.plan(context.Background(), req)
	if err != nil {
		return nil, fmt.Errorf("compare: %w", err)
	}
	if err := w.checkBranch(&b); err != nil {
		return nil, err
	}
	w.counters.countTxn(&b)
	var resp *pb.TxnResponse
	if o.Want {
		resp = newTxnResponse(&b)
	}
	if err := w.runBranch(&b, resp); err != nil {
		return nil, fmt.Errorf("run transaction: %w", err)
	}
	if resp != nil {
		resp.Header.Revision = w.headerRev()
	}
	return resp, nil
}

func (w *Writer) checkPut(req *pb.PutRequest) error {
	if req.Lease != 0 && !w.leases.Exists(req.Lease) {
		return ErrLeaseNotFound
	}
	if (req.IgnoreValue || req.IgnoreLease) && w.get(req.Key) == nil {
		return ErrKeyNotFound
	}
	return nil
}

// checkBranch validates the operations of b. It checks puts against the state before the transaction.
func (w *Writer) checkBranch(b *branch) error {
	nested := b.nested
	for _, op := range b.ops {
		var err error
		switch op := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			err = w.checkTxnRange(op.RequestRange)
		case *pb.RequestOp_RequestPut:
			err = w.checkPut(op.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
		case *pb.RequestOp_RequestTxn:
			err = w.checkBranch(&nested[0])
			nested = nested[1:]
		default:
			err = ErrEmptyOp
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// runBranch runs the operations of b, and stores their responses in resp unless that is nil.
func (w *Writer) runBranch(b *branch, resp *pb.TxnResponse) error {
	nested := b.nested
	var puts []putResponse
	for i, op := range b.ops {
		var out *pb.ResponseOp
		var err error
		switch op := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			if resp != nil {
				var a pb.ResponseOp_ResponseRange
				a.ResponseRange, err = w.rangeKeys(context.Background(), op.RequestRange)
				out = &pb.ResponseOp{Response: &a}
			}
		case *pb.RequestOp_RequestPut:
			if resp == nil {
				err = w.put(op.RequestPut, nil)
				break
			}
			if len(puts) == 0 {
				puts = make([]putResponse, min(countPuts(b.ops[i:]), maxPutResponses))
			}
			out = puts[0].link()
			err = w.put(op.RequestPut, &puts[0].put)
			puts = puts[1:]
		case *pb.RequestOp_RequestDeleteRange:
			if resp == nil {
				err = w.deleteRange(op.RequestDeleteRange, nil)
				break
			}
			a := new(deleteResponse)
			out = a.link()
			err = w.deleteRange(op.RequestDeleteRange, &a.deleted)
		case *pb.RequestOp_RequestTxn:
			var a pb.ResponseOp_ResponseTxn
			if resp != nil {
				a.ResponseTxn = newTxnResponse(&nested[0])
			}
			err = w.runBranch(&nested[0], a.ResponseTxn)
			nested = nested[1:]
			out = &pb.ResponseOp{Response: &a}
		}
		if err != nil {
			return err
		}
		if resp != nil {
			resp.Responses[i] = out
		}
	}
	return nil
}

// maxPutResponses is the maximum number of putResponses in one allocation.
const maxPutResponses = 64

// putResponse is the response to a put within a transaction, in one allocation.
type putResponse struct {
	op     pb.ResponseOp
	choice pb.ResponseOp_ResponsePut
	put    pb.PutResponse
	header pb.ResponseHeader
}

func countPuts(ops []*pb.RequestOp) (n int) {
	for _, op := range ops {
		if _, ok := op.GetRequest().(*pb.RequestOp_RequestPut); ok {
			n++
		}
	}
	return n
}

// link sets the pointers between the nested messages, and returns the outermost one.
func (a *putResponse) link() *pb.ResponseOp {
	a.put.Header = &a.header
	a.choice.ResponsePut = &a.put
	a.op.Response = &a.choice
	return &a.op
}

// deleteResponse is the response to a delete within a transaction, in one allocation.
type deleteResponse struct {
	op      pb.ResponseOp
	choice  pb.ResponseOp_ResponseDeleteRange
	deleted pb.DeleteRangeResponse
	header  pb.ResponseHeader
}

func (a *deleteResponse) link() *pb.ResponseOp {
	a.deleted.Header = &a.header
	a.choice.ResponseDeleteRange = &a.deleted
	a.op.Response = &a.choice
	return &a.op
}

// put writes a new version of a key. The request has been validated, but an earlier operation of the same transaction
// may have deleted the key since. resp is either nil or has a header, and receives the response.
func (w *Writer) put(req *pb.PutRequest, resp *pb.PutResponse) error {
	w.counters.puts.Add(1)
	w.counters.putBytes.Add(int64(len(req.Key) + len(req.Value)))
	old := w.get(req.Key)
	value := req.Value
	if old != nil && (req.IgnoreValue || req.PrevKv && resp != nil) {
		kv, err := w.kv(old)
		if err != nil {
			return err
		}
		if req.IgnoreValue {
			value = kv.Value
		}
		if req.PrevKv && resp != nil {
			resp.PrevKv = kv
		}
	}
	h := header{lease: req.Lease, create: w.commandRev, version: 1}
	var oldLease int64
	if old != nil {
		h.create, h.version = old.create, old.version+1
		oldLease = old.lease
		if req.IgnoreLease {
			h.lease = old.lease
		}
	}
	inline := inlineValue
	if w.mayBeYoung(old, len(req.Key)+len(value)) {
		inline = maxYoungBytes
	}
	it := w.newVersion(h, req.Key, value, inline)
	if err := w.write(it, old); err != nil {
		return err
	}
	if oldLease != it.lease {
		if oldLease != 0 {
			w.leases.Detach(oldLease, it.key())
		}
		if it.lease != 0 {
			w.leases.Attach(it.lease, it.lastingKey())
		}
	}
	if resp != nil {
		resp.Header.Revision = w.rev
	}
	return nil
}

// deleteRange deletes the keys of a range. If resp is not nil, deleteRange fills it in, and resp.Header must already be set.
func (w *Writer) deleteRange(req *pb.DeleteRangeRequest, resp *pb.DeleteRangeResponse) error {
	w.counters.deletes.Add(1)
	var victims []*item
	if len(req.RangeEnd) == 0 {
		if old := w.get(req.Key); old != nil {
			victims = []*item{old}
		}
	} else {
		w.ascend(keys.FromRange(req.Key, req.RangeEnd), func(it *item) bool {
			victims = append(victims, it)
			return true
		})
	}
	if resp != nil && req.PrevKv && len(victims) > 0 {
		var err error
		if resp.PrevKvs, err = w.kvs(context.Background(), &pb.RangeRequest{}, victims); err != nil {
			return err
		}
	}
	for _, old := range victims {
		if err := w.deleteKey(old); err != nil {
			return err
		}
	}
	if resp != nil {
		resp.Header.Revision, resp.Deleted = w.rev, int64(len(victims))
	}
	return nil
}

// deleteKey writes a tombstone for the key whose current version is old, and detaches the key from its lease.
func (w *Writer) deleteKey(old *item) error {
	if err := w.write(newItem(header{dead: true}, old.key(), nil), old); err != nil {
		return err
	}
	if old.lease != 0 {
		w.leases.Detach(old.lease, old.key())
	}
	return nil
}
