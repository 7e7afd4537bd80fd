package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// Two replicas apply the same commands, including cross-shard transactions that commit below the store's revision. Only
// one has a journal, and they batch, sweep and reload at different points. No read may tell them apart.
func TestJournalIsInvisibleWithKeyLocks(t *testing.T) {
	seed, lateCommits := testenv.Seed(t), 0
	for run := range testenv.Sized[uint64](8, 200) {
		want, got := runReplica(t, seed+run, false), runReplica(t, seed+run, true)
		for i := range min(len(got.seen), len(want.seen)) {
			if got.seen[i] != want.seen[i] {
				t.Fatalf("run %d, observation %d:\n got %q\nwant %q", run, i, got.seen[i], want.seen[i])
			}
		}
		if len(got.seen) != len(want.seen) {
			t.Fatalf("run %d: %d observations, want %d", run, len(got.seen), len(want.seen))
		}
		lateCommits += got.lateCommits
	}
	if lateCommits == 0 {
		t.Fatal("the test did not reach its precondition: no transaction changed a young key below the store's revision")
	}
}

// randomReplica applies random commands to a store, and records the results of commands and reads.
type randomReplica struct {
	t         *testing.T
	e         *env
	journaled bool
	// common makes the choices on which replicas must agree, and local those in which they may differ.
	common, local *rand.Rand
	prepared      []*preparedTxn
	seen          []string
	// lateCommits counts the transactions that changed a young key below the store's revision.
	lateCommits int
}

// preparedTxn is a transaction with an exclusive key lock on one range.
type preparedTxn struct {
	id       string
	key, end []byte
	// rev is the commit revision, or 0 until one is assigned.
	rev int64
}

func runReplica(t *testing.T, seed uint64, journaled bool) *randomReplica {
	t.Helper()
	stream := uint64(1)
	if journaled {
		stream = 2
	}
	r := &randomReplica{
		t: t, e: newEnv(t, vfs.NewMem()), journaled: journaled,
		common: rand.New(rand.NewPCG(seed, 0)), local: rand.New(rand.NewPCG(seed, stream)),
	}
	defer r.e.close()
	r.e.s.journalLimits = tinyJournal
	for range 60 {
		export := r.e.s.Export(0, 1)
		r.applyCommands(1 + r.common.IntN(20))
		r.observeExport(export)
		if r.local.IntN(4) == 0 {
			r.e.s.BeginReload()
			mustSucceed(t, r.e.s.Reload())
		}
		r.observeReads()
		if len(r.prepared) == 0 {
			r.observeWatch()
		}
		if r.common.IntN(6) == 0 {
			r.e.compactAllPhysically()
			r.record("size", r.e.s.Size())
		}
	}
	if sealed := r.e.s.tail.sealed > 0; sealed != journaled {
		t.Fatalf("a segment was sealed: %t, want %t", sealed, journaled)
	}
	return r
}

func (r *randomReplica) record(results ...any) { r.seen = append(r.seen, fmt.Sprintln(results...)) }

// revBetween draws a revision between low and high, inclusive.
func (r *randomReplica) revBetween(low, high int64) int64 {
	low = max(low, 1)
	return low + r.common.Int64N(high-low+1)
}

// applyCommands applies count commands in batches of random sizes, with steps of CompactPhysically in between.
func (r *randomReplica) applyCommands(count int) {
	for count > 0 {
		n := 1 + r.local.IntN(count)
		count -= n
		r.e.apply(func(w *Writer) {
			w.LimitBatch(r.local.IntN(3) * 50)
			for range n {
				r.command(w)
			}
		})
		for range r.local.IntN(3) {
			_, err := r.e.s.CompactPhysically(1 + r.local.IntN(8))
			mustSucceed(r.t, err)
		}
	}
}

func (r *randomReplica) command(w *Writer) {
	o := Opts{Want: true, Revision: w.Rev() + 1 + r.common.Int64N(2), ShortLived: r.journaled && r.local.IntN(8) > 0}
	key, past := churnKey(r.common), r.revBetween(w.Compacted(), w.Rev())
	from, end := churnSpan(r.common)
	locked := func(key, end []byte) bool { return w.Meets(nil, []keys.Span{keys.FromRange(key, end)}) }
	switch n := r.common.IntN(30); {
	case n == 0:
		r.record(w.Compact(past))
	case n < 3 && !keys.FromRange(from, end).Unbounded() && !locked(from, end):
		txn := &preparedTxn{id: fmt.Sprint(r.common.Uint64()), key: from, end: end}
		w.LockKeys(txn.id, 0, nil, keys.Set{keys.FromRange(from, end)})
		r.prepared = append(r.prepared, txn)
	case n < 7 && len(r.prepared) > 0:
		r.advanceTxn(w, o.Revision)
	case locked(key, nil): // the remaining commands write key
	case n == 7:
		mustSucceed(r.t, w.InsertWithoutKeyLock(o.Revision, []OrderedOp{{Op: opDelete(string(key), "")}}))
	case n == 8:
		leased := [][]byte{key}
		if other := churnKey(r.common); !locked(other, nil) {
			leased = append(leased, other)
		}
		rev, deleted, err := w.DeleteKeys(leased, o)
		mustSucceed(r.t, err)
		r.record(rev, deleted)
	default:
		ops := []*pb.RequestOp{r.randomPut(key)}
		if w.Get(key) != nil && n > 10 {
			ops[0] = opDelete(string(key), "")
		}
		if n%3 == 0 && !locked(from, end) {
			ops = append(ops, opRange(&pb.RangeRequest{Key: from, RangeEnd: end, Revision: past}))
		}
		resp, err := w.Txn(&pb.TxnRequest{Success: ops}, o)
		mustSucceed(r.t, err)
		r.record(wire(resp))
	}
}

// advanceTxn picks a prepared transaction and assigns it the revision next, unless it has one. The transaction commits
// either at once, as the newest change, or in a later call, after other commands have overtaken it.
func (r *randomReplica) advanceTxn(w *Writer, next int64) {
	i := r.common.IntN(len(r.prepared))
	txn := r.prepared[i]
	if txn.rev == 0 {
		txn.rev = next
		if r.common.IntN(3) > 0 {
			w.Reach(next)
			return
		}
	}
	op := OrderedOp{SubRevision: []uint32{0, 0, 3, PlaceByKey}[r.common.IntN(4)], Op: opDelete(string(txn.key), string(txn.end))}
	if len(txn.end) == 0 && r.common.IntN(2) == 0 {
		op.Op = r.randomPut(txn.key)
	}
	if txn.rev < w.Rev() && len(r.e.s.tail.youngIn(keys.FromRange(txn.key, txn.end))) > 0 {
		r.lateCommits++
	}
	mustSucceed(r.t, w.Insert(txn.id, txn.rev, []OrderedOp{op}))
	r.prepared = slices.Delete(r.prepared, i, i+1)
}

func (r *randomReplica) randomPut(key []byte) *pb.RequestOp {
	value := bytes.Repeat([]byte{byte('a' + r.common.IntN(26))}, []int{0, 3, inlineValue + 1}[r.common.IntN(3)])
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value, Lease: 1}}}
}

// observeExport reads an export to its end, and closes it.
func (r *randomReplica) observeExport(export *Export) {
	defer export.Close()
	emit := func(v *reshardcmd.Version) error {
		r.record(wire(v))
		return nil
	}
	base, err := export.Keys(background, emit)
	mustSucceed(r.t, err)
	r.record("base", base)
	mustSucceed(r.t, export.History(background, emit))
}

// observeReads reads and hashes revisions that no prepared transaction can change.
func (r *randomReplica) observeReads() {
	v := r.e.s.View()
	defer v.Close()
	recordHash := func(sum uint32, compactRev, hashRev int64, err error) {
		mustSucceed(r.t, err)
		r.record("hash", sum, compactRev, hashRev)
	}
	high := min(v.Rev(), v.HeldFrom())
	for range 3 {
		rev := r.revBetween(v.Compacted(), high)
		key, end := churnSpan(r.common)
		resp, err := v.Range(background, &pb.RangeRequest{Key: key, RangeEnd: end, Revision: rev})
		mustSucceed(r.t, err)
		r.record(wire(resp))
		recordHash(v.HashKV(rev))
		recordHash(v.SumRetained(rev))
	}
	v.Forget(r.revBetween(v.Compacted(), high))
	recordHash(v.SumRetained(high))
}

// observeWatch replays history from just before, at or just after the compaction revision.
func (r *randomReplica) observeWatch() {
	o := WatchOptions{Start: max(r.e.s.Compacted(), 1) + r.common.Int64N(3) - 1, PrevKV: true, SubRevisions: true}
	o.Key, o.End = churnSpan(r.common)
	r.e.s.scanLimits.step = []int{2, 40, 1000}[r.local.IntN(3)]
	r.seen = append(r.seen, replayEvents(r.t, r.e.s, o)...)
}
