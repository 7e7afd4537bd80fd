package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"pgregory.net/rapid"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// heldKeys models the key lock of an unresolved transaction.
type heldKeys struct {
	id                string
	bound, from       int64
	shared, exclusive []keys.Span
}

// touch reports whether one of the keys that tests use lies in both lists, and where a span
// has none of them, whether the spans overlap.
func touch(a, b []keys.Span) bool {
	for _, s := range a {
		if slices.ContainsFunc(b, s.Overlaps) {
			return true
		}
	}
	return false
}

// meets reports whether a command conflicts with a key lock in the model, and checks that Writer.Meets agrees.
func (x *machine) meets(t *rapid.T, reads, writes []keys.Span) bool {
	want := false
	for _, h := range x.transactions {
		want = want || touch(reads, h.exclusive) || touch(writes, h.exclusive) || touch(writes, h.shared)
	}
	if got := x.writer().Meets(reads, writes); got != want {
		t.Fatalf("a command that reads %v and writes %v meets a hold: %v, want %v", reads, writes, got, want)
	}
	return want
}

// bound returns the lowest bound of an exclusive key lock.
func (x *machine) bound() int64 {
	bound := int64(math.MaxInt64)
	for _, h := range x.transactions {
		if len(h.exclusive) > 0 {
			bound = min(bound, h.bound)
		}
	}
	return bound
}

// resolved returns up to which revision the published state is complete for span.
func (x *machine) resolved(span keys.Span) int64 {
	rev := max(x.published.rev, x.resolvedTo)
	for _, h := range x.visible {
		if touch([]keys.Span{span}, h.exclusive) {
			rev = min(rev, h.from)
		}
	}
	return rev
}

// heldFrom models Store.HeldFrom.
func (x *machine) heldFrom() int64 {
	rev := int64(math.MaxInt64)
	for _, h := range x.visible {
		if len(h.exclusive) > 0 {
			rev = min(rev, h.from)
		}
	}
	return rev
}

func (x *machine) compactTo(rev int64) error {
	if rev > x.m.compact && rev <= x.m.rev && rev > x.bound() {
		return ErrHeld
	}
	return x.m.compactTo(rev)
}

func drawSpans(t *rapid.T, label string, least int) []keys.Span {
	spans := make([]keys.Span, rapid.IntRange(least, 3).Draw(t, label))
	for i := range spans {
		key, end := drawRange(t)
		spans[i] = keys.FromRange(key, end)
	}
	return slices.DeleteFunc(spans, keys.Span.Empty)
}

// holdMachine locks keys and resolves transactions while a store is watched.
type holdMachine struct {
	*watchMachine
	n int
}

func (x *holdMachine) begin(t *rapid.T) {
	h := &heldKeys{shared: drawSpans(t, "shared", 0), exclusive: drawSpans(t, "exclusive", 0)}
	if len(x.transactions) > 3 || x.meets(t, h.shared, h.exclusive) {
		return
	}
	x.n++
	h.id = fmt.Sprint(rapid.IntRange(0, 9).Draw(t, "id"), ".", x.n)
	above := x.m.rev + rapid.Int64Range(-1, 3).Draw(t, "above")
	h.bound = max(x.m.rev, above)
	x.writer().LockKeys(h.id, above, keys.NewSet(h.shared...), keys.NewSet(h.exclusive...))
	if !x.w.HasKeyLock(h.id) {
		t.Fatalf("%s holds nothing", h.id)
	}
	x.transactions = append(x.transactions, h)
}

// take picks a transaction that has a key lock, or returns nil.
func (x *holdMachine) take(t *rapid.T) *heldKeys {
	if len(x.transactions) == 0 {
		return nil
	}
	i := rapid.IntRange(0, len(x.transactions)-1).Draw(t, "transaction")
	h := x.transactions[i]
	x.transactions = slices.Delete(x.transactions, i, i+1)
	return h
}

func (x *holdMachine) abort(t *rapid.T) {
	h := x.take(t)
	if h == nil {
		return
	}
	for range 2 {
		x.writer().Release(h.id)
		if x.w.HasKeyLock(h.id) {
			t.Fatalf("%s still holds keys", h.id)
		}
	}
}

// commitOne inserts a transaction's changes at an unused revision, and publishes them.
func (x *holdMachine) commitOne(t *rapid.T) {
	h := x.take(t)
	if h == nil {
		return
	}
	lowest := h.bound
	if h.from == 0 {
		lowest = max(lowest, x.resolvedTo)
	}
	rev := rapid.Int64Range(max(lowest, h.from)+1, max(x.m.rev, x.promised)+4).Draw(t, "revision")
	for slices.ContainsFunc(x.m.log, func(c modelChange) bool { return c.rev == rev }) {
		rev++
	}
	c := x.m.begin(&x.leases, 0)
	c.number = rev
	var ops []OrderedOp
	place := 0
	for range rapid.IntRange(0, 4).Draw(t, "operations") {
		place += rapid.IntRange(0, 2).Draw(t, "elsewhere")
		p := OrderedOp{SubRevision: uint32(place)}
		c.sub = place
		if rapid.Bool().Draw(t, "delete") {
			req := drawDelete(t)
			if !keys.NewSet(h.exclusive...).Covers(keys.FromRange(req.Key, req.RangeEnd)) {
				continue
			}
			p.Op = &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: req}}
			c.del(req)
		} else {
			req := drawPut(t)
			if !keys.NewSet(h.exclusive...).Contains(req.Key) || c.checkPut(req) != nil {
				continue
			}
			p.Op = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: req}}
			c.put(req)
		}
		place = c.sub
		ops = append(ops, p)
	}
	if err := x.writer().Insert(h.id, rev, ops); err != nil {
		t.Fatalf("insert: %v", err)
	}
	c.insert(func(i, n int) {
		if x.inserted != nil {
			x.inserted(t, i, n)
		}
	})
	if x.w.Rev() != x.m.rev || x.w.HasKeyLock(h.id) {
		t.Fatalf("revision %d after an insertion at %d, want %d", x.w.Rev(), rev, x.m.rev)
	}
	sameLeases(t, x.leases.attached, x.m.attached())
	for range rapid.IntRange(0, 2).Draw(t, "transactions behind") {
		x.transact(t)
	}
	x.publish(t)
}

// insert applies the command's changes to all states from its revision on, and reports the new log entries to told.
func (c *modelCmd) insert(told func(i, n int)) {
	m := c.m
	at := slices.IndexFunc(m.states, func(s modelState) bool { return s.rev > c.number })
	if at < 0 {
		at = len(m.states)
	}
	states := m.states
	if states[at-1].rev != c.number {
		states = slices.Insert(states, at, modelState{rev: c.number, kvs: states[at-1].kvs})
	} else {
		at--
	}
	fresh := len(m.log)
	for fresh > 0 && m.log[fresh-1].rev == c.number {
		fresh--
	}
	changes := slices.Clone(m.log[fresh:])
	for i := at; i < len(states); i++ {
		kvs := maps.Clone(states[i].kvs)
		if kvs == nil {
			kvs = make(map[string]*mvccpb.KeyValue)
		}
		for _, ch := range changes {
			if kv := c.now[string(ch.kv.Key)]; kv != nil {
				kvs[string(ch.kv.Key)] = kv
			} else {
				delete(kvs, string(ch.kv.Key))
			}
		}
		states[i].kvs = kvs
	}
	m.states = states
	m.rev = max(m.rev, c.number)
	i, _ := slices.BinarySearchFunc(m.log[:fresh], c.number, func(ch modelChange, rev int64) int { return cmp.Compare(ch.rev, rev) })
	m.log = slices.Insert(m.log[:fresh:fresh], i, changes...)
	told(i, len(changes))
}

// resolve closes a revision: no later command gets one at or below it.
func (x *holdMachine) resolve(t *rapid.T) {
	x.publish(t)
	x.promised = max(x.promised, x.m.rev+rapid.Int64Range(-1, 3).Draw(t, "more"))
	x.resolvedTo = max(x.resolvedTo, x.promised)
	x.s.Resolve(x.promised)
}

// hashHeld asks for hashes of states that may still change.
func (x *holdMachine) hashHeld(t *rapid.T) {
	rev := rapid.Int64Range(max(x.pubComp, 1), x.published.rev).Draw(t, "hash revision")
	x.view(func(v *View, _ *model) {
		_, _, _, err := v.HashKV(rev)
		if want := rev > x.heldFrom(); errors.Is(err, ErrHeld) != want || !want && err != nil {
			t.Fatalf("hash at %d: %v, resolved up to %d", rev, err, x.resolved(keys.Span{}))
		}
		for _, span := range drawSpans(t, "resolved", 1) {
			if got, want := v.ResolvedOf(span), x.resolved(span); got != want {
				t.Fatalf("%v is resolved up to %d, want %d", span, got, want)
			}
		}
	})
}

// shift adjusts the watchers' positions in the model's log after an insertion. No watcher may have passed an inserted
// change that it watches.
func (x *holdMachine) shift(t *rapid.T, i, n int) {
	for _, g := range x.groups {
		for _, c := range g.checks {
			if c.seen <= i {
				continue
			}
			for _, ch := range x.m.log[i : i+n] {
				if c.wants(ch) {
					t.Fatalf("watcher %+v had events up to %d before one at %d came", c.opts, c.last, ch.rev)
				}
			}
			c.seen += n
		}
	}
}

func TestHoldModel(t *testing.T) {
	checkRounds(t, 10, func(t *rapid.T) {
		runWatchMachine(t, func(w *watchMachine) map[string]func(*rapid.T) {
			x := &holdMachine{watchMachine: w}
			x.inserted = x.shift
			return map[string]func(*rapid.T){
				"begin": x.begin, "begin again": x.begin, "abort": x.abort, "settle": x.commitOne, "settle again": x.commitOne,
				"resolve": x.resolve, "hash held": x.hashHeld, "range": x.rangeNow, "stream": x.stream, "read txn": x.readTxn,
				"hold": x.hold, "release": x.release, "reload": x.reload,
			}
		})
	})
}

// A key lock survives a restart, and a record in a newer format keeps the store from opening.
func TestHoldRecord(t *testing.T) {
	t.Parallel()
	e := memEnv(t)
	e.put("a", "1")
	e.apply(func(w *Writer) {
		w.LockKeys("x", 4, nil, keys.NewSet(keys.Point([]byte("a"))))
	})
	restart := func() {
		e.close()
		e.open()
	}
	restart()
	for rev := int64(2); rev < 7; rev++ {
		if got := e.s.ResolvedOf(keys.Point([]byte("a"))); got != min(rev, 4) || e.s.HeldFrom() != 4 {
			t.Fatalf("resolved up to %d at %d, held from %d, want %d and 4", got, rev, e.s.HeldFrom(), min(rev, 4))
		}
		e.put("b", "1")
	}
	restart()
	if got := e.s.ResolvedOf(); got != 4 {
		t.Fatalf("resolved up to %d after a restart, want 4", got)
	}
	for _, b := range [][]byte{nil, {2}, {1}, {1, 2}, append((&keyLock{bound: 2}).append(nil), 0)} {
		if _, err := decodeKeyLock("x", b); err == nil {
			t.Fatalf("a hold of %x was read", b)
		}
	}
	if _, err := decodeKeyLock("x", bytes.Clone((&keyLock{bound: 2}).append(nil))); err != nil {
		t.Fatal(err)
	}
}

// After a reload, the store uses the key lock records of the new content.
func TestHoldsAfterReload(t *testing.T) {
	t.Parallel()
	e := memEnv(t)
	hold := func(id string) {
		e.apply(func(w *Writer) {
			w.AllowDeltas()
			w.LockKeys(id, 0, nil, keys.NewSet(keys.Point([]byte(id))))
		})
	}
	open := func() {
		t.Helper()
		var err error
		if e.s, err = Open(e.db, testPrefix); err != nil {
			t.Fatal(err)
		}
	}
	replaced := e.s
	open()
	hold("a")
	e.s = replaced
	if err := e.s.Reload(); err != nil {
		t.Fatal(err)
	}
	hold("b")
	open()
	if ids := e.s.Met(nil, []keys.Span{{}}); !slices.Equal(ids, []string{"a", "b"}) {
		t.Errorf("the holds are %q", ids)
	}
}
