package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const listedKeys = 20 * ctxInterval

// change puts each key that has a value, and deletes the others.
func (e *env) change(n int, change func(i int) (key string, value []byte)) {
	e.t.Helper()
	e.apply(func(w *Writer) {
		for i := range n {
			var err error
			if key, value := change(i); value != nil {
				_, err = w.Put(&pb.PutRequest{Key: []byte(key), Value: value}, Opts{ShortLived: i%3 == 0})
			} else {
				_, err = w.DeleteRange(&pb.DeleteRangeRequest{Key: []byte(key)}, Opts{})
			}
			if err != nil {
				e.t.Fatalf("change: %v", err)
			}
		}
	})
}

// listPages reads the keys under pods/ at rev as Kubernetes does, and checks them. It returns how many versions it scanned.
func listPages(t *testing.T, e *env, rev int64, want []*mvccpb.KeyValue) (visited int) {
	t.Helper()
	req := &pb.RangeRequest{Key: []byte("pods/"), RangeEnd: []byte("pods0"), Revision: rev, Limit: ctxInterval}
	for len(want) > 0 {
		v := e.s.View()
		page, err := v.Range(background, req)
		v.Close()
		if err != nil {
			t.Fatal(err)
		}
		n := min(len(want), ctxInterval)
		same(t, "page", page, &pb.RangeResponse{Header: page.Header, Kvs: want[:n], More: n < len(want), Count: int64(len(want))})
		want, req.Key, visited = want[n:], keys.Next(want[n-1].Key), visited+v.visited
	}
	return visited
}

func TestPagesOfAPastListTakeLinearWork(t *testing.T) {
	pod := func(i int) string { return fmt.Sprintf("pods/%06d", i*7919%listedKeys) }
	for name, c := range map[string]struct {
		since    func(e *env)
		inMemory bool
	}{
		"updates": {inMemory: true, since: func(e *env) {
			e.change(listedKeys, func(i int) (string, []byte) { return pod(i), []byte("new") })
		}},
		"turnover": {inMemory: true, since: func(e *env) {
			e.change(listedKeys/4, func(i int) (string, []byte) { return pod(i), nil })
			e.change(listedKeys/8, func(i int) (string, []byte) { return pod(2*i) + "x"[:i%2], []byte("new") })
		}},
		"unrelated locks": {inMemory: true, since: func(e *env) {
			e.change(3*listedKeys, func(i int) (string, []byte) {
				return fmt.Sprintf("locks/%x/holder", i/2*7919), [][]byte{{}, nil}[i%2]
			})
		}},
		"most keys deleted": {since: func(e *env) { e.del("pods/001", "pods0") }},
		"restart": {since: func(e *env) {
			e.put("other", "")
			e.close()
			e.open()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			e := memEnv(t)
			e.change(listedKeys, func(i int) (string, []byte) { return pod(i), fmt.Append(nil, i) })
			span := keys.FromRange([]byte("pods/"), []byte("pods0"))
			then := e.mustGet(&pb.RangeRequest{Key: span.Start, RangeEnd: span.End})
			c.since(e)
			v := e.s.View()
			defer v.Close()
			if _, ok, err := v.keysAt(background, span, then.Header.Revision, true); ok != c.inMemory || err != nil {
				t.Errorf("found the keys in memory: %t, %v", ok, err)
			}
			if visited := listPages(t, e, then.Header.Revision, then.Kvs); visited > 5*listedKeys {
				t.Errorf("scanned %d versions for %d keys", visited, listedKeys)
			}
		})
	}
}

func TestRememberedCountsSuitAnySpan(t *testing.T) {
	e := memEnv(t)
	const n = 4 * minPastCount
	key := func(i int) []byte { return fmt.Appendf(nil, "%04d", i) }
	e.change(2*n, func(i int) (string, []byte) { return string(key(i)), []byte{} })
	revs := map[int64]int{e.s.Rev(): 0}
	revs[e.del(string(key(0)), string(key(n/2))).Header.Revision] = n / 2
	e.put("other", "")
	e.close()
	e.open()
	random := rand.New(rand.NewPCG(1, 1))
	for range 100 {
		for rev, first := range revs {
			from, to := random.IntN(n+n/4), n-random.IntN(2)
			got := e.mustGet(&pb.RangeRequest{Key: key(from), RangeEnd: key(to), Revision: rev, CountOnly: from%2 == 0, Limit: 3})
			if want := max(to-max(from, first), 0); got.Count != int64(want) {
				t.Fatalf("%d keys from %d to %d at revision %d, want %d", got.Count, from, to, rev, want)
			}
		}
	}
}

func TestTurnoverIsBoundedAndKnowsWhatItForgot(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	limits := &turnoverLimits{block: 256, base: 1024}
	var log turnover
	var changed [][]byte
	for rev := range int64(2000) {
		key := make([]byte, 1+random.IntN(2*maxPrefixLen))
		for i := range key {
			key[i] = "\x00ab\xff"[random.IntN(4)]
		}
		changed = append(changed, key)
		log.add(key, rev+1, 0, limits, 0)
		if log.bytes > limits.base || len(log.forgotten) > maxPrefixes {
			t.Fatalf("the log has %d bytes and %d prefixes", log.bytes, len(log.forgotten))
		}
	}
	log.compact(500)
	for rev := int64(500); rev < int64(len(changed)); rev++ {
		key, logged := changed[rev], false
		full, open := log.after(rev)
		for _, b := range append(slices.Clone(full), open) {
			b.each(func(k []byte, at, _ int64) { logged = logged || at == rev+1 && bytes.Equal(k, key) })
		}
		for _, span := range []keys.Span{keys.Point(key), {Start: key}, {End: keys.Next(key)}} {
			if !logged && log.complete(span, rev) {
				t.Fatalf("the log lacks %q at %d, but is complete for %v", key, rev+1, span)
			}
		}
	}
}
