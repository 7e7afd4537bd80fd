package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

const (
	pageKeys = 500
	// minSize leaves a full page after the start of every page that a row reads.
	minSize = 4 * pageKeys
	// loadBatch is the number of keys in a transaction that loads a fixture.
	loadBatch = 500
)

// storeRows are the calls on a filled store. The rows that change it come last.
func storeRows() []row {
	rows := on(filledStore,
		row{name: "heap-bytes-per-key", once: true, run: func(t *trial) { t.result = t.filled().heap / float64(t.size) }},
		row{name: "resident-bytes-per-key", once: true, run: func(t *trial) { t.result = t.filled().resident / float64(t.size) }},
		row{name: "get-filled", run: func(t *trial) { getAt(t, t.latest()) }},
		row{name: "page", also: alsoJSON, run: func(t *trial) { pageAt(t, t.latest()) }},
		row{name: "count", run: func(t *trial) { countAt(t, t.latest()) }},
		row{name: "list", run: func(t *trial) { list(t, &pb.RangeRequest{}, t.size) }},
		row{name: "list-keys", run: func(t *trial) { list(t, &pb.RangeRequest{KeysOnly: true}, t.size) }},
		row{name: "list-newest", run: func(t *trial) {
			list(t, &pb.RangeRequest{Limit: 1, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND}, 1)
		}},
		row{name: "range-stream", run: rangeStream},
		row{name: "watch-catch-up", run: watchCatchUp},
		row{name: "hash", run: func(t *trial) { t.filled(); hash(t) }},
		row{name: "hash-kv", run: func(t *trial) { t.filled(); hashKV(t) }},
		row{name: "backup", run: func(t *trial) { t.filled(); snapshot(t) }},
		row{name: "usage", own: true, run: usage},
		row{name: "past-page-outside", run: func(t *trial) { pageAt(t, t.changedOutside()) }},
		row{name: "past-count-outside", run: func(t *trial) { countAt(t, t.changedOutside()) }},
		row{name: "past-page-inside", run: func(t *trial) { pageAt(t, t.changedInside()) }},
		row{name: "past-count-inside", run: func(t *trial) { countAt(t, t.changedInside()) }},
		row{name: "past-get", run: func(t *trial) { getAt(t, t.changedInside()) }},
		row{name: "put-filled", once: true, run: func(t *trial) { t.filled(); putConcurrently(t, max(t.size/20, 5000)) }},
		row{name: "defragment", once: true, run: func(t *trial) { t.filled(); defragment(t) }},
		row{name: "compact", once: true, run: compactAll},
		row{name: "delete-prefix", once: true, run: deletePrefix},
	)
	for i := range rows {
		rows[i].by = byKeys
	}
	return slices.Concat(rows, on(manyVersions, row{name: "past-list-versions", by: dimension{unit: "versions", small: 30}, run: pastVersions}))
}

// load writes a version of every step-th of n keys from number first on, in random order. Each transaction stays
// within a quarter of the keyspace, and so within one of four shards. It returns the last revision.
func (t *trial) load(first, n, version, step int) int64 {
	const parts = 4
	var groups [parts][]int
	for _, i := range t.random(version).Perm(n) {
		if part := (first + i) % buckets * parts / buckets; i%step == 0 {
			groups[part] = append(groups[part], first+i)
		}
	}
	var batches [][]int
	for _, group := range groups {
		batches = slices.AppendSeq(batches, slices.Chunk(group, loadBatch))
	}
	return t.write(len(batches), func(batch int) (ops []*pb.RequestOp) {
		for _, i := range batches[batch] {
			ops = append(ops, putOp(t.key(i), t.value(i, version)))
		}
		return ops
	})
}

// write runs n transactions over gRPC, and returns the last revision.
func (t *trial) write(n int, ops func(i int) []*pb.RequestOp) int64 {
	revisions := make([]int64, n+1)
	t.spread(4, n, func(i int) {
		resp, err := pb.NewKVClient(t.conn).Txn(t.ctx, &pb.TxnRequest{Success: ops(i)})
		t.ok(err)
		revisions[i] = resp.GetHeader().GetRevision()
	})
	return slices.Max(revisions)
}

// filling describes the loaded keys. heap and resident are the bytes by which they grew the first node.
type filling struct {
	revision       int64
	heap, resident float64
}

func (t *trial) filled() filling {
	return shared(t, "filled", func() filling {
		heap, resident := t.memory()
		f := filling{revision: t.load(0, t.size, 0, 1)}
		t.ok(t.settle(t.ctx, longQuiet))
		f.heap, f.resident = t.memory()
		f.heap -= heap
		f.resident -= resident
		return f
	})
}

// memory returns the first node's live heap and resident memory in bytes, after two collections, which empty sync.Pools.
func (t *trial) memory() (heap, resident float64) {
	for range 2 {
		_, err := rig.Get(t.ctx, t.url+"/debug/pprof/heap?gc=1")
		t.ok(err)
	}
	node := t.nodes.Nodes[0]
	heap, err := node.Metric(t.ctx, "go_memstats_heap_alloc_bytes")
	t.ok(err)
	resident, err = rig.RSS(node.PID())
	t.ok(err)
	return heap, resident * (1 << 20)
}

// latest fills the store, and returns the revision that stands for the latest one in a request.
func (t *trial) latest() int64 {
	t.filled()
	return 0
}

// changedOutside writes half as many keys as the store has, on both sides of them. It returns the revision before that.
func (t *trial) changedOutside() int64 {
	past := t.filled().revision
	shared(t, "changed outside", func() int64 {
		return t.write(t.size/2/loadBatch, func(batch int) (ops []*pb.RequestOp) {
			for i := range loadBatch {
				ops = append(ops, putOp(fmt.Appendf(nil, "%c/%s", "az"[batch%2], t.name(batch*loadBatch+i)), nil))
			}
			return ops
		})
	})
	return past
}

// changedInside overwrites a third of the keys, and returns the revision before that.
func (t *trial) changedInside() int64 {
	past := t.filled().revision
	shared(t, "changed inside", func() int64 { return t.load(0, t.size, 1, 3) })
	return past
}

func getAt(t *trial, revision int64) {
	t.each(func(i int) { t.get(&pb.RangeRequest{Revision: revision}, t.pick(i, t.size), 0) })
}

// pageAt reads pages that start in the first half of the keys. As in Kubernetes, each range extends to the end.
func pageAt(t *trial, revision int64) {
	t.each(func(i int) {
		bucket := t.pick(i, buckets/2)
		skipped := t.size/buckets*bucket + min(t.size%buckets, bucket)
		r := &pb.RangeRequest{Key: fmt.Appendf(nil, "bench/%02x/", bucket), RangeEnd: allKeysEnd, Limit: pageKeys, Revision: revision}
		resp, err := t.kv().Range(t.ctx, r)
		t.check(err, len(resp.GetKvs()) == pageKeys && resp.GetMore() && resp.GetCount() == int64(t.size-skipped))
		for _, kv := range resp.GetKvs() {
			t.check(nil, kv.GetVersion() == 1 && len(kv.GetValue()) > 0)
		}
	})
}

func countAt(t *trial, revision int64) {
	t.each(func(int) {
		resp, err := t.kv().Range(t.ctx, &pb.RangeRequest{Key: allKeys, RangeEnd: allKeysEnd, CountOnly: true, Revision: revision})
		t.check(err, resp.GetCount() == int64(t.size))
	})
}

func list(t *trial, r *pb.RangeRequest, want int) {
	t.filled()
	r.Key, r.RangeEnd = allKeys, allKeysEnd
	t.each(func(int) {
		resp, err := t.kv().Range(t.ctx, r)
		t.check(err, len(resp.GetKvs()) == want && resp.GetCount() == int64(t.size))
	})
}

// drain sums a quantity over the messages of a stream, which must end without an error.
func drain[M any](t *trial, stream interface{ Recv() (M, error) }, quantity func(M) int) (sum int) {
	for {
		message, err := stream.Recv()
		if errors.Is(err, io.EOF) || !t.ok(err) {
			return sum
		}
		sum += quantity(message)
	}
}

func rangeStream(t *trial) {
	t.filled()
	t.each(func(int) {
		stream, err := t.kv().RangeStream(t.ctx, &pb.RangeRequest{Key: allKeys, RangeEnd: allKeysEnd})
		if t.ok(err) {
			t.check(nil, drain(t, stream, func(m *pb.RangeStreamResponse) int { return len(m.GetRangeResponse().GetKvs()) }) == t.size)
		}
	})
}

// pastVersions lists 1,000 keys at the middle one of their versions.
func pastVersions(t *trial) {
	const keys = 1000
	past := shared(t, "versions", func() (past int64) {
		for version := range t.size {
			revision := t.load(0, keys, version, 1)
			if version == t.size/2 {
				past = revision
			}
		}
		return past
	})
	t.each(func(int) {
		resp, err := t.kv().Range(t.ctx, &pb.RangeRequest{Key: allKeys, RangeEnd: allKeysEnd, Revision: past})
		t.check(err, len(resp.GetKvs()) == keys)
		for _, kv := range resp.GetKvs() {
			t.check(nil, kv.GetVersion() == int64(t.size/2+1))
			if bytes.Equal(kv.GetKey(), t.key(0)) {
				t.check(nil, bytes.Equal(kv.GetValue(), t.value(0, t.size/2)))
			}
		}
	})
}

func (t *trial) compact(revision int64) {
	_, err := t.kv().Compact(t.ctx, &pb.CompactionRequest{Revision: revision, Physical: true})
	t.ok(err)
}

// compactAll times a compaction that removes one version of each key.
func compactAll(t *trial) {
	t.filled()
	before := shared(t, "compacted", func() int64 {
		revision := t.put([]byte("a"), nil)
		t.compact(revision)
		return revision
	})
	revision := t.load(0, t.size, 2, 1)
	t.each(func(int) { t.compact(revision) })
	_, err := t.kv().Range(t.ctx, &pb.RangeRequest{Key: allKeys, Revision: before})
	t.check(nil, err != nil)
}

func deletePrefix(t *trial) {
	r := &pb.DeleteRangeRequest{Key: allKeys, RangeEnd: allKeysEnd}
	shared(t, "emptied", func() bool { // of the keys of earlier rows
		_, err := t.kv().DeleteRange(t.ctx, r)
		t.compact(t.put([]byte("a"), nil))
		return t.ok(err)
	})
	t.load(0, t.size, 3, 1)
	t.each(func(int) {
		resp, err := t.kv().DeleteRange(t.ctx, r)
		t.check(err, resp.GetDeleted() == int64(t.size))
	})
}
