package expiries

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/test/peertest"
	"github.com/latchkey-db/latchkey/lock"
)

// node is a log with its recorder, over a history of queues.
type node struct {
	*Log

	queues map[string]*lock.Queue
	// gone has the revisions at which keys were deleted.
	gone       map[string]int64
	queueReads int
	latency    time.Duration
	metadata   string
	// Revisions up to replayed have an unknown age.
	replayed int64
	lines    bytes.Buffer
	counted  []string
	stop     func()
}

func start(t *testing.T) *node {
	t.Helper()
	n := &node{Log: New(), queues: make(map[string]*lock.Queue), gone: make(map[string]int64)}
	recorder := &Recorder{Log: n.Log, History: n, Timeline: n, Describe: n.describe, Count: n.count, Logger: slog.New(slog.NewTextHandler(&n.lines, nil))}
	n.stop = lifetime.Start(recorder.Run).Stop
	t.Cleanup(n.stop)
	return n
}

func (n *node) count(key string) { n.counted = append(n.counted, key) }

// queue creates a queue with one holder, and returns its keys.
func (n *node) queue(name string, entries int) (keys []string) {
	q := &lock.Queue{Name: name}
	for i := range entries {
		ref := lock.EntryRef{Key: fmt.Sprintf("%s/%016x", name, i), Token: int64(i + 1)}
		q.Entries, keys = append(q.Entries, lock.Standing{EntryRef: ref}), append(keys, ref.Key)
	}
	n.queues[name] = q
	return keys
}

func (n *node) expire(key string, rev int64, leading bool) {
	n.mu.Lock()
	n.gone[key] = rev
	n.mu.Unlock()
	n.KeyExpired(7, []byte(key), rev, leading)
}

// at returns a queue at a revision, or nil.
func (n *node) at(name string, rev int64) *lock.Queue {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.queues[name] == nil {
		return nil
	}
	entries := slices.DeleteFunc(slices.Clone(n.queues[name].Entries), func(e lock.Standing) bool { return n.gone[e.Key] != 0 && n.gone[e.Key] <= rev })
	if len(entries) > 0 {
		entries[0].Holds = true
	}
	return &lock.Queue{Name: name, Entries: entries}
}

func (n *node) EntryAt(ctx context.Context, key string, rev int64) (string, lock.EntryRef, error) {
	if n.latency > 0 && !timing.Sleep(ctx, n.latency) {
		return "", lock.EntryRef{}, ctx.Err()
	}
	name, _, _ := strings.Cut(key, "/")
	q := n.at(name, rev)
	if q == nil {
		return "", lock.EntryRef{}, errors.New("compacted")
	}
	if i := slices.IndexFunc(q.Entries, func(e lock.Standing) bool { return e.Key == key }); i >= 0 {
		return name, q.Entries[i].EntryRef, nil
	}
	return "", lock.EntryRef{}, nil
}

func (n *node) QueueAt(_ context.Context, name string, rev int64) (*lock.Queue, error) {
	n.queueReads++
	return n.at(name, rev), nil
}

func (n *node) Age(rev int64, _ time.Time) (time.Duration, bool) { return 0, rev > n.replayed }

func (n *node) describe(_ context.Context, _ *lock.Queue, e *lock.Standing, _ time.Time) *latchkeyv1.Place {
	return &latchkeyv1.Place{
		Key: []byte(e.Key), FencingToken: e.Token, HolderName: "web:7", HeldMs: new(int64(1500)), Value: "secret", Metadata: n.metadata,
	}
}

// finish waits for the recorder's last line, and returns its log.
func (n *node) finish() string {
	time.Sleep(time.Minute)
	n.stop()
	return n.lines.String()
}

func names(all []*latchkeyv1.Expiry) (locks []string) {
	for _, e := range all {
		locks = append(locks, e.GetLockKey())
	}
	return locks
}

func TestCrashedFleetCostsFewReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		for i, key := range n.queue("a", 4*roundKeys) {
			n.expire(key, int64(10_000+i), true)
		}
		log := n.finish()
		if got := names(n.recent().GetExpiries()); !slices.Equal(got, []string{"a"}) || n.queueReads != 1 {
			t.Errorf("recorded %v after %d reads of the queue", got, n.queueReads)
		}
		if !strings.Contains(log, "lock=a holder=web:7 token=1 held=1.5s") || strings.Count(log, "\n") != 1 || strings.Contains(log, "secret") {
			t.Errorf("the log is:\n%s", log)
		}
	})
}

func TestAnOverloadedLeaderCountsEveryExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		n.latency = 100 * time.Millisecond
		var keys []string
		for i := range 100 {
			keys = append(keys, n.queue(fmt.Sprint("l", i), 1)...)
		}
		for i, key := range keys {
			n.expire(key, int64(i+2), true)
		}
		if n.finish(); !slices.Equal(n.counted, keys) {
			t.Errorf("counted %d of %d", len(n.counted), len(keys))
		}
	})
}

func TestWaiterThatGetsTheLockJustBeforeItsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		keys := n.queue("a", 3)
		n.gone[keys[0]] = 11 // a release
		n.expire(keys[1], 10, true)
		n.expire(keys[2], 12, true)
		if log := n.finish(); !strings.Contains(log, "token=3") || strings.Count(log, "\n") != 1 {
			t.Errorf("the log is:\n%s", log)
		}
	})
}

func TestFollowersRecordSilentlyAndSkipTheirReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		n.replayed = 10
		old, fresh := n.queue("old", 1), n.queue("fresh", 1)
		n.expire(old[0], 10, false)
		n.expire(fresh[0], 11, false)
		log := n.finish()
		all := n.recent().GetExpiries()
		if !slices.Equal(names(all), []string{"fresh"}) || log != "" || len(n.counted) > 0 {
			t.Fatalf("recorded %v, logged %q and counted %v", names(all), log, n.counted)
		}
		if got := all[0].GetAgeMs(); got != time.Minute.Milliseconds() {
			t.Errorf("the age is %d ms", got)
		}
	})
}

func TestMassExpiryIsBoundedAndCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		const locks = maxPending + 1000
		var keys []string
		for i := range locks {
			keys = append(keys, n.queue(fmt.Sprint("l", i), 1)...)
		}
		for i, key := range append(keys, "unreadable/0000000000000001", "no/entry", "no/1") {
			n.expire(key, int64(i+2), true)
		}
		named, counted := 0, 0
		for line := range strings.Lines(n.finish()) {
			var omitted, unexamined int
			if _, counts, ok := strings.Cut(line, " omitted="); !ok {
				named++
			} else if _, err := fmt.Sscanf(counts, "%d unexamined=%d", &omitted, &unexamined); err != nil {
				t.Fatal(err)
			}
			counted += omitted + unexamined
		}
		if named < lineBurst || named > lineBurst+10 || named+counted != locks+1 || len(n.recent().GetExpiries()) != maxRecords {
			t.Errorf("%d expiries are named, %d counted and %d kept", named, counted, len(n.recent().GetExpiries()))
		}
	})
}

func TestRecordsAreBoundedByBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		n.metadata = strings.Repeat("m", lock.MaxMetadata)
		var keys []string
		for i := range maxRecords {
			keys = append(keys, n.queue(fmt.Sprint("l", i), 1)...)
		}
		time.Sleep(time.Hour)
		for i, key := range keys {
			n.expire(key, int64(i+2), false)
		}
		n.finish()
		kept := names(n.recent().GetExpiries())
		if len(kept) > maxRecordBytes/lock.MaxMetadata || kept[len(kept)-1] != fmt.Sprint("l", maxRecords-1) {
			t.Errorf("%d records are kept, up to %s", len(kept), kept[len(kept)-1])
		}
		if got := n.recent().GetCompleteMs(); got != time.Minute.Milliseconds() {
			t.Errorf("the log claims to be complete for %d ms", got)
		}
	})
}

// cluster has the other nodes. A nil one is frozen.
type cluster []*node

func (c cluster) Others() (ids []uint64) {
	for i := range c {
		ids = append(ids, uint64(i))
	}
	return ids
}

func (c cluster) Call(ctx context.Context, id uint64, request []byte) ([]byte, error) {
	if c[id] == nil {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return peertest.Handle(ctx, c[id], request), nil
}

func TestCollectMergesReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, other := start(t), start(t)
		for n, name := range map[*node]string{own: "own", other: "other"} {
			shared, alone := n.queue("shared", 1), n.queue(name, 1)
			n.expire(shared[0], 4, false)
			n.expire(alone[0], int64(len(name)), false)
			n.finish()
		}
		resp := own.Collect(t.Context(), cluster{other, nil})
		if got := names(resp.GetExpiries()); !slices.Equal(got, []string{"other", "shared", "own"}) || resp.GetSilentNodes() != 1 {
			t.Errorf("got %v and %d silent nodes", got, resp.GetSilentNodes())
		}
	})
}

func TestLogNamesACandidateOnlyByAProcess(t *testing.T) {
	for value, want := range map[string]string{"web-1.example:7": "web-1.example:7", "web:7:0a1b": "web:7:0a1b", "secret": "e/1f", "user:secret": "e/1f"} {
		var lines bytes.Buffer
		r := &Recorder{Logger: slog.New(slog.NewTextHandler(&lines, nil)), lines: rate.NewLimiter(1, 1)}
		r.write(t.Context(), &latchkeyv1.Expiry{LockKey: "e", Holder: &latchkeyv1.Place{Key: []byte("e/1f"), Value: value}})
		if !strings.Contains(lines.String(), " holder="+want+" ") {
			t.Errorf("value %q: %s", value, &lines)
		}
	}
}
