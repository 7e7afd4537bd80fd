package lock

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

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
			{ListRequest{Limit: 10, Order: ByWaiters}, 900, 10},
			{ListRequest{Limit: 10, Holder: "client-1"}, 450, 3},
			{ListRequest{Limit: 10, Holder: "client-1", Order: ByWaiters}, 450, 10},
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

func TestListByWait(t *testing.T) {
	runBoth(t, func(e *env) {
		enter := func(name string, standby bool) {
			e.acquire(&Request{Name: name, TTL: time.Hour, Wait: time.Hour, Standby: standby})
		}
		// The standbys are the oldest waiters. A scan omits a value as long as the second candidate's.
		e.grant(1, 2, 3)
		for i, value := range []string{"leader", "short", strings.Repeat("v", 2000)} {
			_, err := direct.To(e.router).Put(e.ctx(), &pb.PutRequest{Key: []byte(sessionKey("election", int64(i+1))), Value: []byte(value), Lease: int64(i + 1)})
			check(t, err)
		}
		for _, name := range []string{"spare", "spare", "mixed", "mixed"} {
			enter(name, true)
		}
		e.lock("mutex", 1)
		for _, name := range []string{"free", "crowded", "l", "l"} {
			enter(name, false)
		}
		e.lock("mutex", 2)
		for _, name := range []string{"crowded", "crowded", "mixed"} {
			enter(name, false)
		}
		want := []string{"l 1+1", "mutex 1+1", "crowded 1+2", "mixed 1+2", "election 1+2", "free 1+0", "spare 1+1"}
		for limit := 1; limit <= len(want); limit++ {
			if got := e.listAll(ListRequest{Order: ByWait, Limit: limit}); !slices.Equal(got, want) {
				t.Errorf("in pages of %d: %q, want %q", limit, got, want)
			}
		}
		page, err := e.List(e.ctx(), &ListRequest{Order: ByWait})
		check(t, err)
		for i, standbys := range []int{0, 0, 0, 1, 2, 0, 1} {
			if l := page.Locks[i]; l.Standbys != standbys || (l.Longest != nil) != (l.Waiters > standbys) {
				t.Errorf("%s has %d standbys, and its longest waiter is %+v", l.Name, l.Standbys, l.Longest)
			}
		}
		for _, cursor := range []string{"l", "1:l", "1@l", "-1@1:l"} {
			_, err := e.List(e.ctx(), &ListRequest{Order: ByWait, Cursor: cursor})
			e.invalid(err, "cursor")
		}
	})
}

func TestListByWaitEndsAlthoughLocksGetNewWaiters(t *testing.T) {
	run(t, whole, func(e *env) {
		replaceWaiter := func(name string) {
			if q, _ := e.Get(e.ctx(), name); len(q.Waiters()) > 0 {
				check(t, e.ForceRelease(e.ctx(), name, q.Waiters()[0].Token, ""))
			}
			e.acquire(&Request{Name: name, TTL: time.Hour, Wait: time.Hour})
		}
		for _, name := range []string{"a", "b", "c"} {
			e.take(&Request{Name: name, TTL: time.Hour})
			replaceWaiter(name)
		}
		var got []string
		for r := (ListRequest{Order: ByWait, Limit: 1}); len(got) == 0 || r.Cursor != "" && len(got) < 20; {
			page, err := e.List(e.ctx(), &r)
			check(t, err)
			got, r.Cursor = append(got, page.Locks[0].Name), page.Cursor
			replaceWaiter(page.Locks[0].Name)
		}
		if len(got) > 6 || !slices.Equal(got[:3], []string{"a", "b", "c"}) {
			t.Errorf("listed %q", got)
		}
	})
}
