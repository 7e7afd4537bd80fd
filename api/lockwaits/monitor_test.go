package lockwaits

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/lockmetrics"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// node is a monitor over one store, whose rounds the test runs.
type node struct {
	t       testing.TB
	monitor Monitor
	db      *pebble.DB
	store   *mvcc.Store
	keys    keys.Span
	log     strings.Builder
	// written has the time of each revision. Those before started have an unknown age.
	written   map[int64]time.Time
	started   time.Time
	lastLease int64
	// unreadable makes the searches of the history fail.
	unreadable bool
	described  int
}

func run(t *testing.T, test func(*node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(newNode(t)) })
}

func newNode(tb testing.TB) *node {
	tb.Helper()
	n := &node{t: tb, written: make(map[int64]time.Time), started: time.Now(), lastLease: 1 << 50}
	var err error
	n.db, err = pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	n.must(err)
	tb.Cleanup(func() { n.must(n.db.Close()) })
	n.store, err = mvcc.Open(n.db, []byte("s"))
	n.must(err)
	metrics := lockmetrics.New()
	table := quota.Table{}.With(quota.Quota{Prefix: []byte("fast/"), LongWaitMs: 10_000}).With(quota.Quota{Prefix: []byte("off/"), LongWaitMs: quota.NeverLong})
	metrics.FollowQuotas(func() quota.Table { return table })
	n.monitor = Monitor{
		Board: new(Board), Shards: func() []Shard { return []Shard{{n.store, n.keys}} }, Read: n.read, Locks: n, Timeline: (*timeline)(n),
		Revision: n.revision, TenantOf: metrics.TenantOf, Logger: slog.New(slog.NewTextHandler(&n.log, nil)),
	}
	return n
}

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// anyLease is a table in which every lease exists.
type anyLease struct{}

func (anyLease) Exists(int64) bool    { return true }
func (anyLease) Attach(int64, []byte) {}
func (anyLease) Detach(int64, []byte) {}

type timeline node

func (l *timeline) Age(rev int64, now time.Time) (time.Duration, bool) {
	if l.written[rev].Before(l.started) {
		return now.Sub(l.started), false
	}
	return now.Sub(l.written[rev]), true
}

func (*node) Age(at lock.Epoch) time.Duration {
	if at == 0 {
		return 0
	}
	return time.Since(time.UnixMilli(int64(at)))
}

func (n *node) revision(context.Context) (int64, error) {
	if n.unreadable {
		return 0, errors.New("no leader")
	}
	return 1, nil
}

// Times knows only the holders that did not wait.
func (n *node) Times(_ context.Context, _ string, _ int64, e *lock.Standing, _ lock.Timeline) lock.Times {
	n.described++
	return lock.Times{Granted: n.written[e.Token]}
}

func (n *node) read(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	v := n.store.View()
	defer v.Close()
	return v.Range(ctx, q.Range)
}

func (n *node) apply(command func(*mvcc.Writer) error) {
	b := n.db.NewBatch()
	defer b.Close()
	w := n.store.NewWriter(b, anyLease{})
	err := command(w)
	n.written[w.Rev()] = time.Now()
	n.must(errors.Join(err, w.Finish(), b.Commit(pebble.NoSync)))
	w.Publish()
}

func (n *node) put(key string, lease int64, value []byte) {
	n.apply(func(w *mvcc.Writer) error {
		_, err := w.Put(&pb.PutRequest{Key: []byte(key), Value: value, Lease: lease}, mvcc.Opts{})
		return err
	})
}

// join adds entries to a queue, and returns the key of the last.
func (n *node) join(name string, values ...[]byte) (key string) {
	for _, value := range values {
		n.lastLease++
		key = fmt.Sprintf("%s/%x", name, n.lastLease)
		n.put(key, n.lastLease, value)
	}
	return key
}

func (n *node) leave(key string) {
	n.apply(func(w *mvcc.Writer) error {
		_, err := w.DeleteRange(&pb.DeleteRangeRequest{Key: []byte(key)}, mvcc.Opts{})
		return err
	})
}

// after runs a round after a pause.
func (n *node) after(pause time.Duration) *result {
	time.Sleep(pause)
	n.monitor.round(n.t.Context())
	return n.monitor.Board.current()
}

func (n *node) lines() int { return strings.Count(n.log.String(), "\n") }

var (
	mutex     []byte
	candidate = []byte("10.0.0.1")
	exclusive = (&queue.Entry{Mode: queue.Exclusive, HolderName: "web:7", Metadata: strings.Repeat("m", 200)}).Value()
	shared    = (&queue.Entry{Mode: queue.Shared}).Value()
	oneOfTwo  = (&queue.Entry{Permits: 1, Of: 2}).Value()
	standby   = (&queue.Entry{Mode: queue.Exclusive, Standby: true}).Value()
	auxiliary = (&queue.Entry{Mode: queue.Exclusive, Auxiliary: true}).Value()
)

func TestEveryKindOfQueue(t *testing.T) {
	for name, c := range map[string]struct {
		fill             func(n *node)
		locks, elections int
	}{
		"a holder alone":        {func(n *node) { n.join("l", exclusive) }, 0, 0},
		"the lock API":          {func(n *node) { n.join("l", exclusive, exclusive, exclusive) }, 2, 0},
		"a mutex":               {func(n *node) { n.join("l", mutex, mutex) }, 1, 0},
		"an election":           {func(n *node) { n.join("l", candidate, candidate, candidate) }, 0, 2},
		"a standby":             {func(n *node) { n.join("l", standby, standby, mutex) }, 1, 1},
		"readers":               {func(n *node) { n.join("l", shared, shared, shared) }, 0, 0},
		"a reader after writer": {func(n *node) { n.join("l", shared, shared, exclusive, shared) }, 2, 0},
		"a semaphore":           {func(n *node) { n.join("l", oneOfTwo, oneOfTwo, oneOfTwo) }, 1, 0},
		"a holder's delay key":  {func(n *node) { n.put(n.join("l", exclusive)+"-ab", 7, auxiliary) }, 0, 0},
		"a nested lock":         {func(n *node) { n.join("l", mutex); n.join("l/5", mutex) }, 0, 0},
		"other leased keys":     {func(n *node) { n.join("l", mutex); n.put("l/abc", 7, nil); n.put("l/host", 7, nil) }, 0, 0},
		"negative leases":       {func(n *node) { n.put("l/-7", -7, nil); n.put("l/-8", -8, nil) }, 1, 0},
		"a minimum hold":        {func(n *node) { n.put("l/7-hold-ABCDEFGHIJKLMNOP", 8, auxiliary); n.join("l", mutex) }, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(n *node) {
				c.fill(n)
				want := totals{waiters: [kinds]int{c.locks, c.elections}, long: min(c.locks, 1)}
				for k, count := range want.waiters {
					if count > 0 {
						want.oldest[k] = time.Hour
					}
				}
				if got := *n.after(time.Hour).tenants[""]; got != want {
					n.t.Errorf("got %+v, want %+v", got, want)
				}
			})
		})
	}
}

func TestEachPrefixHasItsThresholdAndEachLockOneLine(t *testing.T) {
	run(t, func(n *node) {
		waiter := n.join("fast/a", exclusive, exclusive)
		n.join("off/a", mutex, mutex)
		n.join("other", mutex, mutex)
		for _, step := range []struct {
			pause       time.Duration
			fast, other int
		}{{9 * time.Second, 0, 0}, {time.Second, 1, 0}, {50 * time.Second, 1, 1}, {time.Hour, 1, 1}} {
			r := n.after(step.pause)
			if r.tenants["fast/"].long != step.fast || r.tenants[""].long != step.other || r.tenants["off/"].long != 0 || n.lines() != step.fast+step.other {
				n.t.Fatalf("after %v: %+v, and the log:\n%s", step.pause, r.longest, &n.log)
			}
		}
		const line = "lock=fast/a waiters=1 wait=10s holder=web:7 token=2 held=10s metadata=mmm"
		if log := n.log.String(); !strings.Contains(log, line) || !strings.Contains(log, "holder=other/") {
			n.t.Errorf("the log is:\n%s", log)
		}
		if w := n.monitor.Board.Longest()[0]; w.Lock != "fast/a" || w.Held != 61*time.Minute {
			n.t.Errorf("the longest is %+v", w)
		}

		n.leave(waiter)
		if r := n.after(maxBackoff + minPause); r.tenants["fast/"].long != 0 {
			n.t.Errorf("without a waiter: %+v", r.tenants["fast/"])
		}
		n.join("fast/a", exclusive)
		if n.after(time.Minute); n.lines() != 3 {
			n.t.Errorf("a second incident is not logged:\n%s", &n.log)
		}
	})
}

func TestWaitersThatRetryRevealOnlyAStuckHolder(t *testing.T) {
	run(t, func(n *node) {
		n.join("stuck", exclusive)
		n.join("fast/pool", oneOfTwo) // one permit stays taken, while the other moves
		busy, permit := n.join("fast/busy", exclusive), n.join("fast/pool", oneOfTwo)
		for round := range 20 {
			retry, nextHolder, nextPermit := n.join("stuck", exclusive), n.join("fast/busy", exclusive), n.join("fast/pool", oneOfTwo)
			r := n.after(minPause)
			if got := r.tenants[""]; (got.long == 1) != (round >= 12) || got.oldest[forLock] != minPause || r.tenants["fast/"].long != 0 {
				n.t.Fatalf("round %d: %+v", round, r.longest)
			}
			for _, key := range []string{retry, busy, permit} {
				n.leave(key)
			}
			busy, permit = nextHolder, nextPermit
		}
	})
}

func TestWaitersMayBackOffBetweenRetries(t *testing.T) {
	run(t, func(n *node) {
		holder := n.join("stuck", exclusive)
		n.join("abandoned", exclusive)
		once := n.join("abandoned", exclusive)
		n.after(minPause)
		n.leave(once)
		for retry := range 10 {
			waiter := n.join("stuck", exclusive)
			n.after(minPause)
			n.leave(waiter)
			for range 5 {
				if r := n.after(minPause); (r.tenants[""].long == 1) != (retry >= 2) || n.lines() != r.tenants[""].long {
					n.t.Fatalf("retry %d: %+v, and the log:\n%s", retry, r.longest, &n.log)
				}
			}
		}
		n.leave(holder)
		n.join("stuck", exclusive)
		if r := n.after(minPause); r.tenants[""].long != 0 || len(n.monitor.awaited) != 0 {
			n.t.Errorf("with another holder: %+v", r.longest)
		}
	})
}

func TestAHolderThatReleasesIsNoLongerNamed(t *testing.T) {
	run(t, func(n *node) {
		reader := n.join("readers", shared)
		n.join("readers", shared, exclusive)
		const holder = "minimum/7"
		n.apply(func(w *mvcc.Writer) error {
			put := func(key string, value []byte) *pb.RequestOp {
				return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value, Lease: 7}}}
			}
			_, err := w.Txn(&pb.TxnRequest{Success: []*pb.RequestOp{put(holder, exclusive), put(holder+"-hold-ABCDEFGHIJKLMNOP", auxiliary)}}, mvcc.Opts{})
			return err
		})
		n.join("minimum", exclusive)
		n.after(time.Minute)
		if named := n.after(time.Minute).longest; n.described != 2 || named[0].Holder != "web:7" || named[1].Holder != reader {
			n.t.Fatalf("named %+v after %d searches", named, n.described)
		}
		n.leave(reader)
		n.leave(holder)
		if named := n.after(time.Minute).longest; n.described != 3 || named[0].Holders != 0 || named[1].Holders != 1 || named[1].Holder == reader {
			n.t.Errorf("after the releases, named %+v after %d searches", named, n.described)
		}
	})
}

func TestARestartKeepsTheAgesThatEntriesRecord(t *testing.T) {
	run(t, func(n *node) {
		n.join("fast/a", exclusive, mutex, (&queue.Entry{Asked: queue.Epoch(time.Now().UnixMilli())}).Value())
		n.join("mutex", mutex, mutex)
		time.Sleep(time.Hour)
		n.started = time.Now()
		if r := n.after(time.Minute); r.tenants["fast/"].oldest[forLock] != 61*time.Minute || r.tenants[""].oldest[forLock] != time.Minute || !r.longest[1].WaitAtLeast {
			n.t.Errorf("got %+v", r.longest)
		}
	})
}

func TestManyStuckLocksAreNamedAFewAtATime(t *testing.T) {
	run(t, func(n *node) {
		const stuck = 3*maxNamed - 1
		for i := range stuck {
			n.join(fmt.Sprint("l", i), mutex, mutex)
		}
		time.Sleep(time.Hour)
		n.join("fast/a", mutex, mutex)
		n.unreadable = true
		for _, lines := range []int{maxNamed, 2 * maxNamed, 3 * maxNamed, 3 * maxNamed} {
			r := n.after(10 * time.Second)
			if r.tenants[""].long != stuck || len(r.longest) != maxNamed || r.longest[1].Lock != "fast/a" || n.lines() != lines {
				n.t.Fatalf("%d lines, want %d; named %+v", n.lines(), lines, r.longest)
			}
		}
	})
}

func TestAHolderIsNamedAlthoughTheHistoryIsUnreadable(t *testing.T) {
	run(t, func(n *node) {
		n.join("l", exclusive, exclusive)
		n.unreadable = true
		n.after(minPause)
		if w := n.after(time.Minute).longest[0]; w.Holder != "web:7" || w.Held != time.Minute || !w.HeldAtLeast {
			n.t.Errorf("named %+v", w)
		}
		n.unreadable = false
		if w := n.after(minPause).longest[0]; w.Held != time.Minute+2*minPause || w.HeldAtLeast {
			n.t.Errorf("with the history, named %+v", w)
		}
	})
}

func TestThePauseFollowsTheWork(t *testing.T) {
	run(t, func(n *node) {
		n.join("a", exclusive, exclusive)
		n.join("b", exclusive, exclusive)
		for _, step := range []struct {
			joins string
			want  time.Duration
		}{{"c", 5*pausePerKey + 4*pausePerValue}, {"", 0}, {"a", 6*pausePerKey + 3*pausePerValue}} {
			if step.joins != "" {
				n.join(step.joins, exclusive)
			}
			if n.after(minPause); n.monitor.pause != step.want {
				n.t.Errorf("after a waiter of %q, the pause is %v, want %v", step.joins, n.monitor.pause, step.want)
			}
		}
	})
}

func TestADividedQueueCountsOnce(t *testing.T) {
	run(t, func(n *node) {
		n.put("l/9", 9, nil)
		n.put("l/1", 1, nil)
		for _, shard := range []struct {
			keys    keys.Span
			waiters int
		}{{keys.Span{End: []byte("l/5")}, 0}, {keys.Span{Start: []byte("l/5")}, 1}} {
			n.keys, n.monitor.scans = shard.keys, nil
			if got := n.after(minPause).tenants[""].waiters[forLock]; got != shard.waiters {
				n.t.Errorf("%v has %d waiters", shard.keys, got)
			}
		}
	})
}

// Between two rounds, one lock in ten changes.
func BenchmarkRound(b *testing.B) {
	for _, c := range []struct{ locks, entries int }{{100_000, 1}, {10_000, 3}} {
		b.Run(fmt.Sprintf("%d locks of %d entries", c.locks, c.entries), func(b *testing.B) {
			n, newest := newNode(b), make([]string, c.locks)
			for i := range c.locks * c.entries {
				lock := i * 7919 % c.locks
				newest[lock] = n.join(fmt.Sprint("l/", lock), exclusive)
			}
			n.after(0)
			for b.Loop() {
				b.StopTimer()
				for lock := 0; lock < c.locks; lock += 10 {
					n.leave(newest[lock])
					newest[lock] = n.join(fmt.Sprint("l/", lock), exclusive)
				}
				b.StartTimer()
				n.after(0)
			}
		})
	}
}
