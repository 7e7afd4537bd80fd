package mvcc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
)

var tinyJournal = journalLimits{block: 60, indexRecord: 8, segment: 1200, segmentKeys: 400}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func churnKey(r *rand.Rand) []byte { return fmt.Appendf(nil, "l%d/%d", r.IntN(4), r.IntN(1+r.IntN(4))) }

func churnSpan(r *rand.Rand) (key, end []byte) {
	key = churnKey(r)
	ranges := [][2][]byte{{key, nil}, {key[:3], keys.PrefixEnd(key[:3])}, {{0}, {0}}}
	chosen := ranges[r.IntN(len(ranges))]
	return chosen[0], chosen[1]
}

// churn applies a random batch, mostly of creations and deletions, and returns the responses.
func churn(t *testing.T, e *env, r *rand.Rand, journaled bool) (seen []string) {
	t.Helper()
	e.s.journalLimits = tinyJournal
	e.apply(func(w *Writer) {
		w.LimitBatch(r.IntN(3) * 50)
		for range 1 + r.IntN(6) {
			key, o := churnKey(r), Opts{Want: true, ShortLived: r.IntN(8) > 0 && journaled, Revision: w.Rev() + 1 + r.Int64N(2)}
			from, end := churnSpan(r)
			past := w.Rev() - r.Int64N(w.Rev()-max(w.Compacted(), 1)+1)
			put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{
				Key: key, Value: bytes.Repeat(fmt.Append(nil, o.Revision), []int{0, 1, 1, 1, 1, 70, 70, 600}[r.IntN(8)]), Lease: 1 + r.Int64N(2), PrevKv: true,
			}}}
			del := func(key, end []byte) *pb.RequestOp {
				return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: true}}}
			}
			ops := []*pb.RequestOp{put}
			switch n := r.IntN(40); {
			case n == 0:
				seen = append(seen, fmt.Sprint(w.Compact(past)))
				continue
			case n == 1:
				ops = []*pb.RequestOp{del(from, end)}
			case n == 2:
				ops = []*pb.RequestOp{del(key, nil), put, del(key, nil)}[:2+r.IntN(2)]
			case n < 6:
				ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: from, RangeEnd: end, Revision: past}}})
			case w.Get(key) != nil:
				ops = []*pb.RequestOp{del(key, nil)}
			}
			resp, err := w.Txn(&pb.TxnRequest{Success: ops}, o)
			mustSucceed(t, err)
			seen = append(seen, wire(resp))
		}
	})
	return seen
}

func wire(m proto.Message) string {
	b, _ := proto.Marshal(m)
	return string(b)
}

// observeView makes random reads of every kind.
func observeView(t *testing.T, v *View, r *rand.Rand) (seen []string) {
	t.Helper()
	rev := v.Rev() - r.Int64N(1+r.Int64N(v.Rev()-max(v.Compacted(), 1)+1))
	key, end := churnSpan(r)
	resp, err := v.Range(background, &pb.RangeRequest{Key: key, RangeEnd: end, Revision: rev, Limit: r.Int64N(4)})
	mustSucceed(t, err)
	var changes []int64
	mustSucceed(t, v.ChangesBack(background, func(rev int64) bool {
		changes = append(changes, rev)
		return true
	}))
	seen = []string{wire(resp), fmt.Sprint(v.HashKV(rev)), fmt.Sprint(v.SumRetained(rev)), fmt.Sprint(v.Hash()), fmt.Sprint(v.LiveSize(), v.st.base, changes)}
	mustSucceed(t, v.At(rev))
	return append(seen, fmt.Sprint(v.AttachedAt(background, 1, nil)))
}

// replayEvents returns the events that a new watcher reads from history.
func replayEvents(t *testing.T, s *Store, o WatchOptions) (seen []string) {
	t.Helper()
	g := s.NewGroup()
	defer g.Close()
	for g.Add(1, o); ; {
		b, ok, err := g.Poll()
		if mustSucceed(t, err); !ok {
			return seen
		}
		for i, ev := range b.Events {
			seen = append(seen, fmt.Sprint(b.SubRevisions[i], wire(ev)))
		}
	}
}

// observeRun makes the random run of a seed, and returns all that it has seen.
func observeRun(t *testing.T, seed uint64, journaled bool) (seen []string) {
	t.Helper()
	e, r := newEnv(t, vfs.NewMem()), rand.New(rand.NewPCG(seed, 0))
	defer e.close()
	emit := func(v *reshardcmd.Version) error {
		seen = append(seen, wire(v))
		return nil
	}
	for range 40 {
		old, export := e.s.View(), e.s.Export(0, 1)
		for range 1 + r.IntN(5) {
			seen = append(seen, churn(t, e, r, journaled)...)
			_, err := e.s.CompactPhysically(1 + r.IntN(8))
			mustSucceed(t, err)
			v := e.s.View()
			seen = append(seen, observeView(t, v, r)...)
			v.Close()
		}
		seen = append(seen, observeView(t, old, r)...)
		seen = append(seen, fmt.Sprint(export.Keys(background, emit)))
		mustSucceed(t, export.History(background, emit))
		old.Close()
		export.Close()
		key, end := churnSpan(r)
		e.s.scanLimits.step = []int{2, 40, 1000}[r.IntN(3)]
		seen = append(seen, replayEvents(t, e.s, WatchOptions{Key: key, End: end, Start: max(e.s.Compacted(), 1) + r.Int64N(3) - 1, PrevKV: true, SubRevisions: true})...)
		switch r.IntN(5) {
		case 0:
			e.compactAllPhysically()
			seen = append(seen, fmt.Sprint("size ", e.s.Size()))
		case 1:
			e.s.BeginReload()
			mustSucceed(t, e.s.Reload())
		}
	}
	if sealed := e.s.tail.sealed > 0; sealed != journaled {
		t.Fatalf("a segment was sealed: %t", sealed)
	}
	e.put("last", "")
	mustSucceed(t, e.compact(e.s.Rev()))
	e.compactAllPhysically()
	iter, err := e.db.NewIter(&pebble.IterOptions{LowerBound: e.s.layout.start(spaceJournal), UpperBound: e.s.layout.start(spaceJournal + 1)})
	mustSucceed(t, err)
	defer iter.Close()
	return append(seen, fmt.Sprint("left ", iter.First(), e.s.Size(), e.s.counters.physicallyCompacted.Load()))
}

func TestJournalIsInvisible(t *testing.T) {
	seeds := uint64(40)
	if testing.Short() {
		seeds = 4
	}
	for seed := range seeds {
		want, got := observeRun(t, seed, false), observeRun(t, seed, true)
		for i := range want {
			if got[i] != want[i] {
				t.Fatalf("seed %d, observation %d:\n got %q\nwant %q", seed, i, got[i], want[i])
			}
		}
	}
}

// cycle creates a short-lived key, and deletes it unless it is held.
func cycle(e *env, key string, held bool) {
	e.apply(func(w *Writer) {
		_, err := w.Put(&pb.PutRequest{Key: []byte(key), Value: bytes.Repeat([]byte("v"), 900), Lease: 1}, Opts{ShortLived: true})
		if err == nil && !held {
			_, err = w.DeleteRange(&pb.DeleteRangeRequest{Key: []byte(key)}, Opts{})
		}
		if err != nil {
			e.t.Fatalf("cycle: %v", err)
		}
	})
}

func TestJournalUnderConcurrentReads(t *testing.T) {
	e := memEnv(t)
	e.s.journalLimits.segment = 4 << 10
	const count = 3000
	var writing sync.WaitGroup
	defer writing.Wait()
	writing.Go(func() {
		for i := range count {
			cycle(e, fmt.Sprintf("l/%04d", i), true)
		}
	})
	for rev := int64(0); rev <= count; {
		rev = e.s.Rev()
		from := max(rev-12, 2)
		events := replayEvents(t, e.s, WatchOptions{Key: []byte("l/"), End: fmt.Appendf(nil, "l/%04d", rev-1), Start: from, SubRevisions: true})
		past := e.mustGet(&pb.RangeRequest{Key: fmt.Appendf(nil, "l/%04d", from-2), RangeEnd: []byte("l0"), Revision: rev})
		if want := int(rev - from + 1); len(events) != want || len(past.Kvs) != want {
			t.Fatalf("%d events and %d keys from revision %d to %d", len(events), len(past.Kvs), from, rev)
		}
	}
}

func TestJournalIndexSkipsSegments(t *testing.T) {
	e := memEnv(t)
	e.s.journalLimits.segment = 1 << 20
	const cycles = 6000
	for i := range cycles {
		if cycle(e, []string{"a/1", "z/1"}[i%2], false); i == cycles/2 {
			cycle(e, "m/1", false)
		}
	}
	events := replayEvents(t, e.s, WatchOptions{Key: []byte("m/"), End: []byte("m0"), Start: 1, SubRevisions: true})
	if scanned := e.s.counters.scanned.Load() * journalPerRecord; len(events) != 2 || scanned > cycles/2 {
		t.Errorf("%d events after examining %d changes", len(events), scanned)
	}
}

// A large read loads most values after its scan, which is impossible for those without a record.
func TestLargePastReadOfTheJournal(t *testing.T) {
	e := memEnv(t)
	const count = 2 * eagerBytes / 900
	for i := range count {
		cycle(e, fmt.Sprint("l/", i), true)
	}
	req := &pb.RangeRequest{Key: []byte("l/"), RangeEnd: []byte("l0"), Revision: e.s.Rev()}
	want := e.mustGet(req)
	for i := range count / 2 {
		e.del(fmt.Sprint("l/", i), "")
	}
	want.Header.Revision = e.s.Rev()
	same(t, "range", e.mustGet(req), want)
	v := e.s.View()
	defer v.Close()
	var streamed []*mvccpb.KeyValue
	mustSucceed(t, v.RangeStream(background, req, 1<<20, func(chunk *pb.RangeResponse) error {
		streamed = append(streamed, chunk.Kvs...)
		return nil
	}))
	same(t, "stream", &pb.RangeResponse{Kvs: streamed}, &pb.RangeResponse{Kvs: want.Kvs})
}

func TestDamagedJournalDoesNotOpen(t *testing.T) {
	e := memEnv(t)
	rev := e.put("k", "")
	block := appendJournalChange(nil, 0, rev, newItem(header{mod: rev, size: 1}, []byte("l/1"), []byte("v")))
	for n := 1; n <= len(block); n++ {
		mustSucceed(t, e.db.Set(e.s.layout.journalKey(journalBlocks, rev), block[:n], pebble.NoSync))
		if _, err := Open(e.db, e.s.layout.prefix); errors.Is(err, ErrCorrupt) != (n < len(block)) {
			t.Errorf("%d of %d bytes: %v", n, len(block), err)
		}
	}
}

func TestPastReadsOfTheJournalCountAsWork(t *testing.T) {
	e := memEnv(t)
	for range 3000 {
		cycle(e, "l/1", false)
	}
	v := e.s.View()
	defer v.Close()
	gone, cancel := context.WithCancel(background)
	cancel()
	if _, err := v.Range(gone, &pb.RangeRequest{Key: []byte("l/1"), Revision: 2}); !errors.Is(err, context.Canceled) {
		t.Errorf("a read without a caller: %v", err)
	}
	for key, want := range map[string]error{"l/1": budget.ErrTooMuchWork, "other": nil} {
		read := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key), Revision: 2}}}
		if _, _, err := v.EstimateWrite(background, &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{read}, 128)}, 1<<30); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", key, err, want)
		}
	}
}

func TestSmallCompactionsFreeTheJournalsTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// No compaction of L0 may do the work.
		o := &pebble.Options{FS: vfs.NewMem(), Logger: quiet{t}, L0CompactionThreshold: 100, L0StopWritesThreshold: 100}
		o.TargetFileSizes[0] = 16 << 10
		db, err := pebble.Open("", o)
		mustSucceed(t, err)
		defer db.Close()
		e := &env{t: t, db: db, leases: fakeLeases{attached: make(map[string]int64)}}
		e.s, err = Open(db, []byte("p"))
		mustSucceed(t, err)
		e.s.journalLimits.segment = 64 << 10
		for range 400 {
			cycle(e, "l/1", false)
		}
		blocks := e.s.layout.journalBounds(journalBlocks, 0)
		mustSucceed(t, db.Compact(background, blocks.LowerBound, blocks.UpperBound, false))
		before, err := db.EstimateDiskUsage(blocks.LowerBound, blocks.UpperBound)
		mustSucceed(t, err)
		for rev := int64(100); rev <= 800; rev += 100 {
			mustSucceed(t, e.compact(rev))
			e.compactAllPhysically()
			mustSucceed(t, db.Flush())
			synctest.Wait()
		}
		if after, err := db.EstimateDiskUsage(blocks.LowerBound, blocks.UpperBound); err != nil || after > before/2 {
			t.Errorf("%d of %d bytes are left: %v", after, before, err)
		}
	})
}
