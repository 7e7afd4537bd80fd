package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"pgregory.net/rapid"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func (e *env) must(err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatalf("%v", err)
	}
}

// dump returns all records in Pebble.
func (e *env) dump() map[string]string {
	iter, err := e.db.NewIter(nil)
	e.must(err)
	all := make(map[string]string)
	for ok := iter.First(); ok; ok = iter.Next() {
		all[string(iter.Key())] = string(iter.Value())
	}
	e.must(iter.Close())
	return all
}

// compactByChange sweeps as earlier releases do, one change at a time. It stops after the given number of history entries.
func (e *env) compactByChange(entries int) {
	l, bound := e.s.layout, e.s.Compacted()
	out := physicallyCompacted{rev: e.s.compactor.done.Load(), removed: e.s.compactor.removed.Load()}
	if out.rev == bound {
		return
	}
	h, err := openHistory(e.db, l, stamp{rev: out.rev}, bound)
	e.must(err)
	iter, err := e.db.NewIter(l.versionBounds())
	e.must(err)
	remove := func(dead bool) {
		key, _, at, err := l.splitVersion(nil, iter.Key())
		e.must(err)
		rec, err := decodeRecord(iter.Value())
		e.must(err)
		if bytes.Equal(key, h.key) && rec.dead == dead && at.rev < bound {
			out.removed += int64(len(key) + len(rec.value) + versionOverhead)
			e.must(e.db.Delete(iter.Key(), pebble.NoSync))
		}
	}
	for entries != 0 && h.next() {
		if version := l.appendVersion(nil, h.key, h.at.rev, h.at.sub); !iter.SeekGE(version) || !bytes.Equal(iter.Key(), version) {
			e.t.Fatalf("the history has %q at %v, but its version is gone", h.key, h.at)
		}
		if remove(true); iter.Next() {
			remove(false)
		}
		if h.left == 0 && h.at.rev < bound {
			entries--
			e.must(e.db.Delete(h.iter.Key(), pebble.NoSync))
		}
	}
	if entries != 0 {
		out.rev = bound
	}
	e.must(errors.Join(h.err, h.Close(), iter.Close(), e.db.Set(l.meta(metaPhysicallyCompacted), out.encode(), pebble.NoSync), e.s.Reload()))
}

// changeRandomly changes a few keys, some of which are prefixes of others, and some more than once in a revision.
func (e *env) changeRandomly(seed uint64) {
	r := rand.New(rand.NewPCG(seed, 0))
	spread := 1 + r.IntN(8)
	key := func() []byte { return []byte("k\x00\x00a\xff\xffb\x01")[:1+r.IntN(spread)] }
	e.apply(func(w *Writer) {
		for range r.IntN(60) {
			txn := &pb.TxnRequest{}
			for range 1 + r.IntN(3) {
				op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key(), Value: make([]byte, r.IntN(200))}}}
				if r.IntN(3) == 0 {
					op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key(), RangeEnd: make([]byte, r.IntN(2))}}
				}
				txn.Success = append(txn.Success, op)
			}
			_, err := w.Txn(txn, Opts{})
			e.must(err)
		}
	})
}

func (e *env) wholeHash() uint32 {
	v := e.s.View()
	defer v.Close()
	sum, err := v.Hash()
	e.must(err)
	return sum
}

// An earlier release may take over after any step, from the directory or a snapshot, and hand back at any point.
func TestPhysicalCompactionAgreesWithEarlierReleases(t *testing.T) {
	testenv.Check(t, func(t *rapid.T) {
		got, want := newEnv(t, vfs.NewMem()), newEnv(t, vfs.NewMem())
		defer got.close()
		defer want.close()
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		for i := range r.IntN(3) * 40 { // more keys give a pass more parts
			got.put(fmt.Sprint("a", i), "v")
			want.put(fmt.Sprint("a", i), "v")
		}
		for range 100 {
			switch n := r.IntN(24); {
			case n < 4:
				seed := r.Uint64()
				got.changeRandomly(seed)
				want.changeRandomly(seed)
			case n < 6:
				if rev := got.s.Rev() - r.Int64N(10); rev > max(got.s.Compacted(), 0) {
					got.must(errors.Join(got.compact(rev), want.compact(rev)))
					want.compactByChange(-1)
				}
			case n == 6:
				got.compactByChange(r.IntN(10) - 1)
			case n == 7:
				got.must(errors.Join(got.db.Flush(), got.s.Reload()))
			default:
				_, err := got.s.CompactPhysically(1 << r.IntN(7))
				got.must(err)
			}
			if got.wholeHash() != want.wholeHash() {
				t.Fatalf("the retained versions differ")
			}
		}
		got.compactAllPhysically()
		if diff := cmp.Diff(got.dump(), want.dump()); diff != "" {
			t.Fatalf("records (-got +want):\n%s", diff)
		}
	})
}

func TestPhysicalCompactionStepsAreBoundedWithinAKey(t *testing.T) {
	const limit = 100
	for _, c := range []struct{ versions, size, perStep int }{{10_000, 1, limit + 1}, {40, 1 << 20, maxStepBytes >> 20}} {
		e := memEnv(t)
		for range c.versions {
			e.put("k", strings.Repeat("v", c.size))
		}
		e.must(e.compact(e.s.Rev()))
		for done, before := false, int64(0); !done; {
			var err error
			done, err = e.s.CompactPhysically(limit)
			e.must(err)
			visited := e.s.Stats().PhysicallyCompacted
			if p := e.s.compactor.pass; p != nil {
				visited += p.parts[0].versions
				if deletions := p.parts[0].erase.batch.Count(); deletions > 2 {
					t.Fatalf("a pass over one key has %d deletions", deletions)
				}
			}
			if visited-before > int64(c.perStep) {
				t.Fatalf("one step visited %d versions of %d bytes", visited-before, c.size)
			}
			before = visited
		}
		if physicallyCompacted := e.s.Stats().PhysicallyCompacted; physicallyCompacted != int64(c.versions-1) || e.s.Size() != int64(1+c.size+versionOverhead) {
			t.Errorf("removed %d of %d versions; %d bytes are left", physicallyCompacted, c.versions, e.s.Size())
		}
	}
}

func TestPhysicalCompactionIgnoresUnchangedKeys(t *testing.T) {
	e := memEnv(t)
	for i := range 1000 {
		e.put(fmt.Sprint(i), "v")
	}
	e.must(e.compact(e.s.Rev()))
	e.compactAllPhysically()
	e.must(e.compact(e.put("500", "w")))
	if done, err := e.s.CompactPhysically(3); !done || err != nil || e.s.Stats().PhysicallyCompacted != 1 {
		t.Errorf("one step removed %d versions: %v, %v", e.s.Stats().PhysicallyCompacted, done, err)
	}
}

// Each pass reads most of the store's blocks if its keys are scattered.
func TestPhysicalCompactionTakesFewPassesAtAnySize(t *testing.T) {
	const limit = 20
	for _, n := range []int{200, 2000} {
		e := memEnv(t)
		for i := range 2 * n {
			e.put(fmt.Sprint(i%n), "v")
		}
		e.must(e.compact(e.s.Rev()))
		passes := make(map[*compactionPass]bool)
		for done := false; !done; {
			before := e.s.Stats().PhysicallyCompacted
			var err error
			done, err = e.s.CompactPhysically(limit)
			e.must(err)
			if removed := e.s.Stats().PhysicallyCompacted - before; removed > limit {
				t.Fatalf("one step committed %d deletions", removed)
			}
			if p := e.s.compactor.pass; p != nil {
				passes[p] = true
			}
		}
		if removed := e.s.Stats().PhysicallyCompacted; len(passes) > 2*passShare || removed != int64(n) {
			t.Errorf("%d keys: %d passes removed %d versions", n, len(passes), removed)
		}
	}
}

func TestPhysicalCompactionDetectsAnyMissingVersion(t *testing.T) {
	for missing := int64(2); missing <= 4; missing++ {
		e := memEnv(t)
		for range 3 {
			e.put("k", "v")
		}
		e.must(errors.Join(e.compact(4), e.db.Delete(e.s.layout.appendVersion(nil, []byte("k"), missing, 0), pebble.NoSync)))
		before := e.dump()
		for range 2 {
			if _, err := e.s.CompactPhysically(100); !errors.Is(err, ErrCorrupt) || !cmp.Equal(e.dump(), before) {
				t.Errorf("without version %d: %v\n%s", missing, err, cmp.Diff(e.dump(), before))
			}
		}
	}
}

func TestEraserBoundsItsBatch(t *testing.T) {
	const sequences, keyLen = 32, 64 << 10
	e := memEnv(t)
	erase := eraser{batch: e.db.NewBatch()}
	defer erase.batch.Close()
	for i := range byte(sequences) {
		for j := range byte(minRangeDeletion - 1) {
			erase.add(append(make([]byte, keyLen), i, j))
		}
		e.must(erase.flush())
	}
	if size := erase.batch.Len(); size > maxCompactionBytes+2*sequences*keyLen {
		t.Errorf("the batch has %d bytes", size)
	}
}
