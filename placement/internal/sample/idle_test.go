package sample

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/router/reports"
)

// sortedKeys is a store that counts its reads.
type sortedKeys struct {
	kvs     []*mvccpb.KeyValue
	reads   int
	failing bool
}

func (s *sortedKeys) EachKey(span keys.Span, fn func([]byte, int64) bool) {
	for _, kv := range s.kvs {
		if span.Contains(kv.Key) && !fn(kv.Key, kv.Lease) {
			return
		}
	}
}

func (s *sortedKeys) Peek(key []byte) *mvccpb.KeyValue {
	s.reads++
	if s.failing {
		return nil
	}
	i, _ := slices.BinarySearchFunc(s.kvs, key, func(kv *mvccpb.KeyValue, key []byte) int { return slices.Compare(kv.Key, key) })
	return s.kvs[i]
}

func leased(key, value string) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), Lease: 0xa}
}

func TestSplitKeysAvoidIdleLocks(t *testing.T) {
	proposed := candidates{key: []byte("jobs/5/"), cuts: []reports.Cut{
		{Key: []byte("a/b/c"), Share: 0.1}, {Key: []byte("jobs/5/"), Share: 0.5}, {Key: []byte("jobs/7/"), Share: 0.7},
	}}
	const all = "jobs/5/ a/b/c jobs/5/ jobs/7/"
	for name, test := range map[string]struct {
		stored *mvccpb.KeyValue
		shard  keys.Span
		extra  []reports.Cut
		// want is the key and then the cuts.
		want string
	}{
		"an election around the load":    {stored: leased("jobs/a", "")},
		"a lock of the lock API":         {stored: leased("jobs/x", queue.ValuePrefix)},
		"a cut after the lock":           {stored: leased("jobs/a", ""), extra: []reports.Cut{{Key: []byte("k"), Share: 0.75}}, want: "k a/b/c k"},
		"a lock around one cut":          {stored: leased("a/a", ""), want: "jobs/5/ jobs/5/ jobs/7/"},
		"a lock that starts at the key":  {stored: leased("jobs/5/a", ""), want: all},
		"a leased key that is no entry":  {stored: leased("jobs/x", ""), want: all},
		"a queue that is divided before": {stored: leased("jobs/a", ""), shard: keys.Span{End: []byte("jobs/b")}, want: all},
	} {
		t.Run(name, func(t *testing.T) {
			both := candidates{proposed.key, slices.Concat(proposed.cuts, test.extra)}
			c := newLockCheck(test.shard, reports.Advice{Key: both.key, Cuts: both.cuts}, both)
			if !c.step(&sortedKeys{kvs: []*mvccpb.KeyValue{test.stored}}) {
				t.Fatal("one key took several steps")
			}
			a := c.advice()
			got := string(a.Key)
			for _, cut := range a.Cuts {
				got += " " + string(cut.Key)
			}
			if got != test.want || !slices.Equal(a.SizeKey, a.Key) || strings.Contains(a.Obstacle, `the lock "jobs"`) != (got == "") {
				t.Errorf("got %q, the size key %q and the obstacle %q, want %q", got, a.SizeKey, a.Obstacle, test.want)
			}
		})
	}
}

func TestTheSearchForLocksIsBoundedAndComplete(t *testing.T) {
	const perStep = stepWork/readWork + 1
	stored := &sortedKeys{failing: true}
	for i := range 3 * perStep {
		stored.kvs = append(stored.kvs, leased(fmt.Sprintf("jobs/%06d", i), ""))
	}
	stored.kvs = append(stored.kvs, leased("jobs/a", ""))
	c := newLockCheck(keys.Span{}, reports.Advice{Key: []byte("jobs/1")}, candidates{})
	if c.step(stored) {
		t.Fatal("the search ended despite a failed read")
	}
	stored.failing = false
	for steps, done := 0, false; !done; steps++ {
		stored.reads = 0
		done = c.step(stored)
		if stored.reads > perStep || steps > 4 {
			t.Fatalf("step %d read %d values", steps, stored.reads)
		}
	}
	if a := c.advice(); a.Key != nil {
		t.Errorf("%q divides the lock", a.Key)
	}
}
