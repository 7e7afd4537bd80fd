package lock

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/internal/test/direct"
)

// listAll returns the names of all pages.
func (e *env) listAll(r ListRequest) (names []string) {
	for {
		page, err := e.List(e.ctx(), &r)
		check(e.t, err)
		names, r.Cursor = append(names, page.names()...), page.Cursor
		if r.Cursor == "" {
			return names
		}
	}
}

// fill creates locks with 0, 1 and 2 waiters in turn, and returns the number of keys.
func (e *env) fill(locks int) (keys int) {
	e.grant(1)
	for i := range locks {
		var txn pb.TxnRequest
		for j := range 1 + i%3 {
			value := (&Entry{Client: fmt.Sprint("client-", i%2), Mode: Exclusive}).Value()
			txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: fmt.Appendf(nil, "n%04d/%d", i, j), Value: value, Lease: 1}))
		}
		_, err := direct.To(e.router).Txn(e.ctx(), &txn)
		check(e.t, err)
		keys += len(txn.Success)
	}
	return keys
}

func TestPagesDoNotRescanThePrefix(t *testing.T) {
	run(t, whole, func(e *env) {
		keys := int64(e.fill(900))
		for _, c := range []struct {
			r            ListRequest
			locks, scans int
		}{
			// Each of the three numbers of waiters takes two scans, and pages read ahead.
			{ListRequest{Limit: 10, ByWaiters: true}, 900, 10},
			{ListRequest{Limit: 10, Holder: "client-1"}, 450, 3},
			{ListRequest{Limit: 10, Holder: "client-1", ByWaiters: true}, 450, 10},
		} {
			e.keysRead.Store(0)
			if n, read := len(e.listAll(c.r)), e.keysRead.Load(); n != c.locks || read > int64(c.scans)*keys {
				t.Errorf("%+v: listed %d locks, and read %d of %d keys", c.r, n, read, keys)
			}
		}
	})
}

func TestHolderFilterSeesThroughEscapes(t *testing.T) {
	for text, stored := range map[string]string{
		`"pod":"a"`: `{\"pod\":\"a\"}`, "a<b": `a\u003cb`, "web": `\u0077eb`, "a/b": `a\/b`, "a\nb": `a\nb`, "a\uFFFDb": "a\xffb", `\`: `\\`,
	} {
		kvs := []*mvccpb.KeyValue{{Key: []byte("l/1"), Lease: 1, Value: []byte(queue.ValuePrefix + `{"metadata":"` + stored + `"}`)}}
		if !newHolderFilter(text).matches(kvs) || newHolderFilter("metadata").matches(kvs) {
			t.Errorf("%q in %q", text, stored)
		}
	}
}

func TestHolderFilterDecodesOnlyCandidates(t *testing.T) {
	kvs := []*mvccpb.KeyValue{{Key: []byte("l/1"), Lease: 1, Value: (&Entry{Client: "web", Metadata: `{"pod":"a"}`}).Value()}}
	f := newHolderFilter("db")
	if n := testing.AllocsPerRun(10, func() { f.matches(kvs) }); n != 0 {
		t.Errorf("a queue without the text takes %v allocations", n)
	}
}
