package tenant

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// cost is the charge of a write to one account.
type cost struct {
	growth usage
	puts   int64
}

type costs map[*account]cost

func (all costs) add(a *account, c cost) {
	all[a] = cost{all[a].growth.plus(c.growth), all[a].puts + c.puts}
}

// growth returns the space that a put adds. Before an evaluation it assumes the worst.
func (t *Ticket) growth(put *pb.PutRequest) usage {
	if u, ok := t.evaluated[put]; ok {
		return u
	}
	size := int64(len(put.GetKey()) + len(put.GetValue()))
	if put.GetIgnoreValue() {
		return usage{History: size + int64(t.w.Kept[put])}
	}
	return usage{Keys: 1, Bytes: size, History: size}
}

func (t *Ticket) charge(to costs, put *pb.PutRequest) {
	for a := range t.index.Of(put.GetKey()) {
		to.add(a, cost{t.growth(put), 1})
	}
}

// estimate returns, for each account and each limit, the cost of the transaction's most expensive path.
func (t *Ticket) estimate(txn *pb.TxnRequest) costs {
	worst := make(costs)
	for _, ops := range [][]*pb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		branch := make(costs)
		for _, op := range ops {
			if put := op.GetRequestPut(); put != nil {
				t.charge(branch, put)
			} else if nested := op.GetRequestTxn(); nested != nil {
				for a, c := range t.estimate(nested) {
					branch.add(a, c)
				}
			}
		}
		for a, c := range branch {
			worst[a] = cost{worst[a].growth.atLeast(c.growth), max(worst[a].puts, c.puts)}
		}
	}
	return worst
}

// evaluate returns the cost that the write would have now. One read gives its path and the values that it replaces.
func (t *Ticket) evaluate(ctx context.Context) (costs, error) {
	t.e.mu.Lock()
	read := t.asReadLocked(t.w.Txn)
	t.e.mu.Unlock()
	resp, err := t.w.Read(ctx, read)
	if err != nil {
		return nil, err
	}
	all := make(costs)
	t.evaluated = make(map[*pb.PutRequest]usage)
	eachPutOnPath(t.w.Txn, resp, func(put *pb.PutRequest, result *pb.ResponseOp) {
		u := t.growth(put)
		u.History = 0
		for _, old := range result.GetResponseRange().GetKvs() {
			size := int64(len(old.GetKey()) + len(old.GetValue()))
			u = usage{Bytes: max(u.Bytes-size, 0), History: size}
		}
		t.evaluated[put] = u
		t.charge(all, put)
	})
	return all, nil
}

// asReadLocked returns a transaction with the same comparisons, in which each put has become a read of its key.
// Ranges and deletes become counts of one key, which keeps the positions of the responses.
func (t *Ticket) asReadLocked(txn *pb.TxnRequest) *pb.TxnRequest {
	convert := func(ops []*pb.RequestOp) (reads []*pb.RequestOp) {
		for _, op := range ops {
			read := &pb.RangeRequest{CountOnly: true}
			switch r := op.GetRequest().(type) {
			case *pb.RequestOp_RequestTxn:
				reads = append(reads, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: t.asReadLocked(r.RequestTxn)}})
				continue
			case *pb.RequestOp_RequestPut:
				read = &pb.RangeRequest{Key: r.RequestPut.GetKey(), KeysOnly: true}
				for a := range t.index.Of(read.Key) {
					read.KeysOnly = read.KeysOnly && a.limits.Bytes == 0
				}
			case *pb.RequestOp_RequestRange:
				read.Key = r.RequestRange.GetKey()
			case *pb.RequestOp_RequestDeleteRange:
				read.Key = r.RequestDeleteRange.GetKey()
			}
			reads = append(reads, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: read}})
		}
		return reads
	}
	return &pb.TxnRequest{Compare: txn.GetCompare(), Success: convert(txn.GetSuccess()), Failure: convert(txn.GetFailure())}
}

// eachPutOnPath calls fn for the puts on the path that a response has taken. result is nil if the response has none.
func eachPutOnPath(txn *pb.TxnRequest, resp *pb.TxnResponse, fn func(put *pb.PutRequest, result *pb.ResponseOp)) {
	ops := txn.GetFailure()
	if resp.GetSucceeded() {
		ops = txn.GetSuccess()
	}
	for i, op := range ops {
		var result *pb.ResponseOp
		if i < len(resp.GetResponses()) {
			result = resp.GetResponses()[i]
		}
		if put := op.GetRequestPut(); put != nil {
			fn(put, result)
		} else if nested := op.GetRequestTxn(); nested != nil {
			eachPutOnPath(nested, result.GetResponseTxn(), fn)
		}
	}
}

// branches reports whether a transaction may skip some of its operations.
func branches(txn *pb.TxnRequest) bool {
	return len(txn.GetCompare())+len(txn.GetFailure()) > 0 ||
		slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool { return op.GetRequestTxn() != nil })
}
