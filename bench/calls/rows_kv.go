package main

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// kvRows are the calls on keys whose cost should not depend on the size of the store.
func kvRows() []row {
	operations := dimension{unit: "operations", small: 100}
	return slices.Concat(on(emptyStore,
		row{name: "put", also: alsoJSON, run: putNew},
		row{name: "put-64-clients", once: true, run: func(t *trial) { putConcurrently(t, 5000) }},
		row{name: "get", also: alsoJSON, run: func(t *trial) { getOne(t, false) }},
		row{name: "get-serializable", run: func(t *trial) { getOne(t, true) }},
		row{name: "delete", also: alsoJSON, run: deleteOne},
		row{name: "txn", also: alsoJSON, run: func(t *trial) { txnCreate(t, 1, 1) }},
		row{name: "txn-2-shards", run: func(t *trial) { txnCreate(t, 2, 1) }},
		row{name: "txn-4-shards", run: func(t *trial) { txnCreate(t, 4, 1) }},
		row{name: "txn-2-shards-64-clients", run: func(t *trial) { txnCreate(t, 2, 64) }},
		row{name: "txn-4-shards-64-clients", run: func(t *trial) { txnCreate(t, 4, 64) }},
	), on(largeCalls,
		row{name: "txn-puts", by: operations, run: txnPuts},
		row{name: "txn-compares", by: operations, run: txnCompares},
		row{name: "txn-ranges", by: dimension{unit: "ranges", small: 100}, run: txnRanges},
		row{name: "txn-deletes", by: dimension{unit: "ranges", small: 100}, run: txnDeletes},
		row{name: "put-large", by: dimension{unit: "kB", small: 100}, once: true, run: func(t *trial) { putLarge(t, false) }},
		row{name: "put-prev-kv", by: dimension{unit: "kB", small: 100}, once: true, run: func(t *trial) { putLarge(t, true) }},
		row{name: "get-large", by: dimension{unit: "kB", small: 100}, run: getLarge},
	), on(manyShards,
		row{name: "shards-put", by: byShards, run: putNew},
		row{name: "shards-count", by: byShards, run: countAll},
		row{name: "shards-txn", by: byShards, run: func(t *trial) { txnCreate(t, t.size, 1) }},
	))
}

func putOp(key, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

func absent(key []byte) *pb.Compare {
	return &pb.Compare{Key: key, Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}
}

// after returns the end of a range that has only key and the keys that extend it.
func after(key []byte) []byte { return append(slices.Clip(key), 0xff) }

// put writes a key through the row's interface, and returns the revision.
func (t *trial) put(key, value []byte) int64 {
	resp, err := t.kv().Put(t.ctx, &pb.PutRequest{Key: key, Value: value})
	t.check(err, resp.GetHeader().GetRevision() > 1)
	return resp.GetHeader().GetRevision()
}

// txn runs a transaction that must succeed.
func (t *trial) txn(r *pb.TxnRequest) *pb.TxnResponse {
	resp, err := t.kv().Txn(t.ctx, r)
	t.check(err, resp.GetSucceeded() && len(resp.GetResponses()) == len(r.GetSuccess()))
	return resp
}

// written writes n new keys, and returns the number of the first.
func (t *trial) written(n int) int {
	first := t.fresh(n)
	t.load(first, n, 0, 1)
	return first
}

func putNew(t *trial) {
	first := t.fresh(t.calls)
	t.each(func(i int) { t.put(t.key(first+i), t.value(first+i, 0)) })
}

// putConcurrently has a fixed number of calls, so that it includes the same share of garbage collections in every run.
func putConcurrently(t *trial, calls int) {
	t.calls = calls
	first := t.fresh(calls)
	t.concurrently(64, func(i int) { t.put(t.key(first+i), t.value(first+i, 0)) })
}

// get checks that a read of key number i returns a version of its value.
func (t *trial) get(r *pb.RangeRequest, i, version int) {
	r.Key = t.key(i)
	resp, err := t.kv().Range(t.ctx, r)
	t.check(err, len(resp.GetKvs()) == 1 && bytes.Equal(resp.GetKvs()[0].GetValue(), t.value(i, version)))
}

// someKeys returns the first of 1,000 keys that no row changes.
func (t *trial) someKeys() int { return shared(t, "some keys", func() int { return t.written(1000) }) }

func getOne(t *trial, serializable bool) {
	first := t.someKeys()
	t.each(func(i int) { t.get(&pb.RangeRequest{Serializable: serializable}, first+t.pick(i, 1000), 0) })
}

func countAll(t *trial) {
	t.someKeys()
	t.each(func(int) {
		resp, err := t.kv().Range(t.ctx, &pb.RangeRequest{Key: allKeys, RangeEnd: allKeysEnd, CountOnly: true})
		t.check(err, resp.GetCount() >= 1000)
	})
}

func deleteOne(t *trial) {
	first := t.written(t.calls)
	t.each(func(i int) {
		resp, err := t.kv().DeleteRange(t.ctx, &pb.DeleteRangeRequest{Key: t.key(first + i)})
		t.check(err, resp.GetDeleted() == 1)
	})
}

// txnCreate compares and creates keys that are evenly spread over the keyspace.
func txnCreate(t *trial, keys, goroutines int) {
	t.calls = max(t.calls, 8*(goroutines-1))
	first := t.fresh(t.calls)
	t.concurrently(goroutines, func(i int) {
		r := &pb.TxnRequest{}
		for k := range keys {
			key := []byte(t.nameIn((i+k*buckets/keys)%buckets, first+i))
			r.Compare = append(r.Compare, absent(key))
			r.Success = append(r.Success, putOp(key, t.value(first+i, k)))
		}
		t.txn(r)
	})
}

func txnPuts(t *trial) {
	first := t.fresh(t.size)
	r := &pb.TxnRequest{}
	for k := range t.size {
		r.Success = append(r.Success, putOp(t.key(first+k), t.value(k, 0)))
	}
	t.each(func(int) { t.txn(r) })
}

func txnCompares(t *trial) {
	first := t.fresh(t.size + 1)
	r := &pb.TxnRequest{Success: []*pb.RequestOp{putOp(t.key(first+t.size), nil)}}
	for k := range t.size {
		r.Compare = append(r.Compare, absent(t.key(first+k)))
	}
	t.each(func(int) { t.txn(r) })
}

func txnRanges(t *trial) {
	first := t.someKeys()
	r := &pb.TxnRequest{}
	for k := range t.size {
		key := t.key(first + k)
		r.Success = append(r.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key, RangeEnd: after(key)}}})
	}
	t.each(func(int) {
		for _, op := range t.txn(r).GetResponses() {
			t.check(nil, len(op.GetResponseRange().GetKvs()) == 1)
		}
	})
}

func txnDeletes(t *trial) {
	first := t.written(t.calls * t.size)
	t.each(func(i int) {
		r := &pb.TxnRequest{}
		for k := range t.size {
			key := t.key(first + i*t.size + k)
			op := &pb.DeleteRangeRequest{Key: key, RangeEnd: after(key)}
			r.Success = append(r.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: op}})
		}
		for _, op := range t.txn(r).GetResponses() {
			t.check(nil, op.GetResponseDeleteRange().GetDeleted() == 1)
		}
	})
}

// putLarge writes 20 MB in each round, and counts the background work, because the stores flush large values late.
func putLarge(t *trial, prevKV bool) {
	t.calls = 20_000 / t.size
	key := t.key(t.fresh(1))
	values := [][]byte{randomBytes(t.random(0), t.size*1000), randomBytes(t.random(1), t.size*1000)}
	t.put(key, values[1])
	t.each(func(i int) {
		resp, err := t.kv().Put(t.ctx, &pb.PutRequest{Key: key, Value: values[i%2], PrevKv: prevKV})
		t.check(err, !prevKV || bytes.Equal(resp.GetPrevKv().GetValue(), values[(i+1)%2]))
	})
}

func getLarge(t *trial) {
	value := randomBytes(t.random(0), t.size*1000)
	key := shared(t, "large value", func() []byte {
		key := t.key(t.fresh(1))
		t.put(key, value)
		return key
	})
	t.each(func(int) {
		resp, err := t.kv().Range(t.ctx, &pb.RangeRequest{Key: key})
		t.check(err, len(resp.GetKvs()) == 1 && bytes.Equal(resp.GetKvs()[0].GetValue(), value))
	})
}
