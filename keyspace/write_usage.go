package keyspace

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/keyspace/usage"
	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/router"
)

// attribution records the writes of one user. A write that changes nothing is still load, so it counts once, without bytes.
type attribution struct {
	to   *usage.Recorder
	user string
}

// write records a write unless it has failed.
func (a attribution) write(w *router.Write) {
	if a.to == nil || w.Err != nil || w.Result == nil {
		return
	}
	switch r := w.Request.(type) {
	case *pb.PutRequest:
		a.change(r.GetKey(), r.GetValue())
	case *pb.DeleteRangeRequest:
		if result, ok := w.Result.(*pb.DeleteRangeResponse); ok {
			a.deletion(r, result)
		}
	case *pb.TxnRequest:
		if result, ok := w.Result.(*pb.TxnResponse); ok && !a.txn(r, result) && len(r.GetCompare()) > 0 && !validate.IsReadOnly(r) {
			a.to.Record(a.user, r.GetCompare()[0].GetKey(), 1, 0)
		}
	case *lockcmd.Command:
		if result, ok := w.Result.(*lockcmd.Result); ok && result.Status == lockcmd.Applied && len(r.GetOps()) > 0 {
			for _, op := range r.GetOps() {
				a.change(op.GetKey(), op.GetValue())
			}
		} else if len(r.GetKey()) > 0 {
			a.to.Record(a.user, r.GetKey(), 1, 0)
		}
	}
}

func (a attribution) change(key, value []byte) {
	a.to.Record(a.user, key, 1, int64(len(key)+len(value)))
}

// deletion attributes all deleted keys to the start of the range.
func (a attribution) deletion(r *pb.DeleteRangeRequest, result *pb.DeleteRangeResponse) {
	a.to.Record(a.user, r.GetKey(), max(result.GetDeleted(), 1), result.GetDeleted()*int64(len(r.GetKey())))
}

// txn records the branch that ran, and reports whether it has a write.
func (a attribution) txn(r *pb.TxnRequest, result *pb.TxnResponse) (wrote bool) {
	ops, responses := r.GetFailure(), result.GetResponses()
	if result.GetSucceeded() {
		ops = r.GetSuccess()
	}
	for i, op := range ops[:min(len(ops), len(responses))] {
		switch op := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			a.change(op.RequestPut.GetKey(), op.RequestPut.GetValue())
			wrote = true
		case *pb.RequestOp_RequestDeleteRange:
			a.deletion(op.RequestDeleteRange, responses[i].GetResponseDeleteRange())
			wrote = true
		case *pb.RequestOp_RequestTxn:
			wrote = a.txn(op.RequestTxn, responses[i].GetResponseTxn()) || wrote
		}
	}
	return wrote
}
