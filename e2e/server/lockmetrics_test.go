//go:build integration

package server

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// lockSeries returns the nonzero lock metrics without their common prefix, and without buckets, sums and the
// periodic measurements of the queues.
func lockSeries(t *testing.T, addr string) map[string]float64 {
	t.Helper()
	resp, err := http.Get("http://" + addr + "/metrics")
	defer harness.Must(t, resp, err).Body.Close()
	series := make(map[string]float64)
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		line, ok := strings.CutPrefix(lines.Text(), "latchkey_lock_")
		name, text, _ := strings.Cut(line, " ")
		name = strings.TrimSuffix(name, `{prefix=""}`)
		if ok && text != "0" && !strings.Contains(name, "_bucket") && !strings.HasSuffix(name, "_sum") && !strings.Contains(name, "kind=") {
			value, err := strconv.ParseFloat(text, 64)
			series[strings.NewReplacer(`acquires_total{outcome="`, "", `"}`, "").Replace(name)] = harness.Must(t, value, err)
		}
	}
	return series
}

// Every outcome of an acquire and every way to end a hold moves exactly its own metrics.
func TestLockMetrics(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t, "--initial-splits=m")
	locks := latchkeyv1.NewLocksClient(s.Conn)
	ok := func(_ any, err error) { t.Helper(); harness.Must(t, 0, err) }
	want := make(map[string]float64)
	moved := func(step, changes string) {
		t.Helper()
		for name := range strings.FieldsSeq(changes) {
			if name, down := strings.CutPrefix(name, "-"); !down {
				want[name]++
			} else if want[name]--; want[name] == 0 {
				delete(want, name)
			}
		}
		if err := harness.UntilDone(s.Bound(), func() error {
			if diff := cmp.Diff(want, lockSeries(t, s.Addr)); diff != "" {
				return fmt.Errorf("after %s (-want +got):\n%s", step, diff)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	const granted, ended = "granted wait_seconds_count ", "hold_seconds_count "
	request := func(name, id string, wait time.Duration) *latchkeyv1.AcquireRequest {
		return &latchkeyv1.AcquireRequest{LockKey: name, ClientId: id, LeaseTimeMs: 600_000, BlockTimeMs: wait.Milliseconds()}
	}
	hold := func(r *latchkeyv1.AcquireRequest) *latchkeyv1.Grant {
		t.Helper()
		resp, err := locks.Acquire(s.Bound(), r)
		ok(resp, err)
		return resp.Grants[0]
	}

	left := hold(request("left", "a", 0))
	moved("a grant", granted)
	ok(locks.Acquire(s.Bound(), request("left", "b", 0)))
	moved("a try-lock", "busy")
	ok(locks.Acquire(s.Bound(), request("left", "b", time.Millisecond)))
	moved("a short wait", "timeout")
	locks.Acquire(s.Bound(), request("", "b", 0))
	moved("an invalid request", "rejected")

	go locks.Acquire(s.Bound(), request("left", "c", time.Hour))
	moved("a wait", "waiters")
	queue, err := locks.Get(s.Bound(), &latchkeyv1.GetRequest{LockKey: "left"})
	ok(queue, err)
	ok(locks.ForceRelease(s.Bound(), &latchkeyv1.ForceReleaseRequest{LockKey: "left", FencingToken: queue.Waiters[0].FencingToken}))
	moved("the force-release of a waiter", "-waiters lost force_releases_total")

	right := hold(request("right", "b", 0))
	waiting, hangUp := context.WithCancel(s.Bound())
	defer hangUp()
	go locks.Acquire(waiting, request("left", "b", time.Hour))
	moved("a wait", granted+"waiters")
	locks.Acquire(s.Bound(), request("right", "a", time.Hour))
	moved("a deadlock", "deadlock deadlocks_total")
	hangUp()
	moved("a disconnect", "-waiters canceled")

	ok(locks.Release(s.Bound(), &latchkeyv1.ReleaseRequest{LockKey: "left", ClientId: "a", FencingToken: left.FencingToken}))
	moved("a release", ended)
	ok(locks.ForceRelease(s.Bound(), &latchkeyv1.ForceReleaseRequest{LockKey: "right", FencingToken: right.FencingToken}))
	moved("a force-release", ended+"force_releases_total")

	// A session lives on one of the two shards, and has a lock on each.
	for _, c := range []struct {
		ttl  int64
		want string
	}{{600_000, ""}, {5000, "expiries_total expiries_total"}} {
		session, err := locks.OpenSession(s.Bound(), &latchkeyv1.OpenSessionRequest{TtlMs: c.ttl})
		ok(session, err)
		hold(&latchkeyv1.AcquireRequest{Keys: []string{"left", "right"}, SessionId: session.SessionId})
		if c.want == "" {
			ok(locks.CloseSession(s.Bound(), &latchkeyv1.CloseSessionRequest{SessionId: session.SessionId}))
		}
		moved("the end of a session", granted+ended+ended+c.want)
	}

	rpc := v3lockpb.NewLockClient(s.Conn)
	held, err := rpc.Lock(s.Bound(), &v3lockpb.LockRequest{Name: []byte("left")})
	ok(held, err)
	ok(rpc.Unlock(s.Bound(), &v3lockpb.UnlockRequest{Key: held.Key}))
	moved("etcd's Lock and Unlock", granted+ended)

	// The server sees only the writes of etcd's recipes, so it measures nothing but their expiries.
	etcd := harness.Dial(t, s.Addr)
	defer etcd.Close()
	session, err := concurrency.NewSession(etcd, concurrency.WithTTL(5))
	ok(session, err)
	ok(nil, concurrency.NewMutex(session, "left").Lock(s.Bound()))
	ok(nil, concurrency.NewElection(session, "right").Campaign(s.Bound(), "host-1"))
	session.Orphan()
	moved("the crash of a user of etcd's recipes", "expiries_total expiries_total")
}

// A split replays the history of a queue entry into the new shard, which must not end the hold's timing.
func TestSplitEndsNoHold(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t)
	for range 2 { // reentry rewrites the entry
		_, err := latchkeyv1.NewLocksClient(s.Conn).Acquire(s.Bound(), &latchkeyv1.AcquireRequest{LockKey: "left", ClientId: "a", LeaseTimeMs: 600_000})
		harness.Must(t, 0, err)
	}
	progress, err := latchkeyv1.NewPlacementClient(s.Conn).Split(s.Bound(), &latchkeyv1.SplitRequest{Keys: [][]byte{[]byte("m")}})
	for err == nil {
		_, err = progress.Recv()
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	if n := lockSeries(t, s.Addr)["hold_seconds_count"]; n != 0 {
		t.Errorf("%v holds have ended", n)
	}
}
