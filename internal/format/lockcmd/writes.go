package lockcmd

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// writes converts a command's ops to operations of a transaction, in memory that it reuses.
type writes struct {
	list  []*pb.RequestOp
	parts []write
}

// write has all messages of one operation.
type write struct {
	op       pb.RequestOp
	isPut    pb.RequestOp_RequestPut
	put      pb.PutRequest
	isDelete pb.RequestOp_RequestDeleteRange
	delete   pb.DeleteRangeRequest
}

// of returns operations that are valid until the next call.
func (w *writes) of(ops []*Op) []*pb.RequestOp {
	if len(ops) > len(w.list) {
		w.list, w.parts = make([]*pb.RequestOp, len(ops)), make([]write, len(ops))
	}
	for i, op := range ops {
		p := &w.parts[i]
		if op.GetDelete() {
			p.delete.Key = op.GetKey()
			p.op.Request, p.isDelete.RequestDeleteRange = &p.isDelete, &p.delete
		} else {
			p.put.Key, p.put.Value, p.put.Lease = op.GetKey(), op.GetValue(), op.GetLease()
			p.op.Request, p.isPut.RequestPut = &p.isPut, &p.put
		}
		w.list[i] = &p.op
	}
	return w.list[:len(ops)]
}
