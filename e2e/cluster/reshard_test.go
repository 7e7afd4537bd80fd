//go:build integration

package cluster

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// Locks of the lock API are split between all their keys, and merged again. Holders keep their tokens,
// waiters their order, lock delays stay in force, and event streams miss and repeat nothing.
func TestLocksSurviveResharding(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3, 5}[:testenv.Sized(2, 3)] {
		t.Run(fmt.Sprintf("%d nodes", nodes), func(t *testing.T) {
			t.Parallel()
			c := layNodes(t, 1, nil, faults.Options{Nodes: nodes})
			c.must(c.Start(c.bound()))
			locksSurviveResharding(t, &lockUsers{cluster: c})
		})
	}
}

func locksSurviveResharding(t *testing.T, u *lockUsers) {
	t.Helper()
	mutex, semaphore := u.queue("mutex", &latchkeyv1.AcquireRequest{}), u.queue("semaphore", &latchkeyv1.AcquireRequest{Permits: 1, Of: 2})
	// The holder of delayed loses its lease before the split, and the holder of guarded after it.
	delayed, guarded := u.queue("delayed", &latchkeyv1.AcquireRequest{LockDelayMs: longLease}), u.queue("guarded", &latchkeyv1.AcquireRequest{LockDelayMs: longLease})
	queues := []*lockQueue{delayed, guarded, mutex, semaphore}
	for _, q := range queues {
		for range 4 {
			q.join()
		}
	}
	delayed.revoke()
	stopChurn := u.churn("churn")

	var splits, merges [][]byte
	for _, q := range queues {
		keys, err := u.clients[0].Get(u.bound(), q.name, clientv3.WithPrefix(), clientv3.WithKeysOnly())
		u.must(err)
		splits, merges = append(splits, []byte(q.name)), append(merges, keys.Kvs[1].Key)
		for _, kv := range keys.Kvs[1:] {
			splits = append(splits, kv.Key)
		}
	}
	step := func() {
		for _, q := range queues {
			q.check()
		}
		for _, q := range []*lockQueue{mutex, semaphore} {
			q.release()
			q.join()
		}
	}
	list := u.commit(func() (*latchkeyv1.ListShardsResponse, error) { return faults.Split(u.bound(), u.next(), splits...) })
	if len(list.Shards) != len(splits)+1 {
		t.Fatalf("%d split points made the shards %v", len(splits), list)
	}
	step()
	guarded.revoke()
	for _, key := range merges {
		u.commit(func() (*latchkeyv1.ListShardsResponse, error) { return faults.Merge(u.bound(), u.next(), key) })
		step()
	}
	stopChurn()

	delayed.lift()
	guarded.lift()
	for _, q := range queues {
		for len(q.entries) > 0 {
			q.release()
		}
		q.checkEvents()
	}
	report := &faults.Report{}
	u.must(faults.Compare(t.Context(), report, u.clients))
	kept(t, report)
}

// longLease outlasts the test, in milliseconds.
const longLease = 600_000

// lockUsers sends each request to the next node.
type lockUsers struct {
	*cluster
	turn atomic.Int64
	// highest is the highest token of the queues so far.
	highest int64
}

func (u *lockUsers) next() *clientv3.Client { return u.clients[int(u.turn.Add(1))%len(u.clients)] }

func (u *lockUsers) locks() latchkeyv1.LocksClient {
	return latchkeyv1.NewLocksClient(u.next().ActiveConnection())
}

// commit retries a reshard that is aborted because the machine is slow.
func (u *lockUsers) commit(reshard func() (*latchkeyv1.ListShardsResponse, error)) *latchkeyv1.ListShardsResponse {
	u.t.Helper()
	for attempt := 1; ; attempt++ {
		list, err := reshard()
		if status.Code(err) != codes.Aborted || attempt == 5 {
			u.must(err)
			return list
		}
		u.t.Log(err)
	}
}

// lockQueue is a lock together with the state and the events that it must have.
type lockQueue struct {
	*lockUsers
	name     string
	template *latchkeyv1.AcquireRequest
	entries  []*queueEntry
	// delayedBy is the token whose lock delay is running, or 0.
	delayedBy int64
	// want and got are events as "kind token". mu protects got.
	want, got []string
	mu        sync.Mutex
}

type queueEntry struct {
	*latchkeyv1.Place
	// granted receives the token of the acquire, or its error.
	granted chan any
	holds   bool
}

// queue opens a lock's event stream.
func (u *lockUsers) queue(name string, template *latchkeyv1.AcquireRequest) *lockQueue {
	u.t.Helper()
	q := &lockQueue{lockUsers: u, name: name, template: template}
	req, err := http.NewRequestWithContext(u.t.Context(), http.MethodGet, "http://"+u.next().Endpoints()[0]+"/api/v1/locks/"+name+"/watch", http.NoBody)
	u.must(err)
	resp, err := http.DefaultClient.Do(req) //nolint:bodyclose // the reader closes it
	u.must(err)
	go func() {
		defer func() { _ = resp.Body.Close() }()
		for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
			data, ok := strings.CutPrefix(lines.Text(), "data: ")
			if !ok {
				continue
			}
			var e struct {
				Event string
				Token int64 `json:"fencing_token"`
			}
			if json.Unmarshal([]byte(data), &e) == nil && e.Event != "" {
				data = fmt.Sprint(e.Event, " ", e.Token)
			}
			q.mu.Lock()
			q.got = append(q.got, data)
			q.mu.Unlock()
		}
	}()
	return q
}

func (q *lockQueue) expect(kind string, token int64) {
	q.want = append(q.want, fmt.Sprint(kind, " ", token))
}

// join adds a client to the queue. Its token must be the highest so far.
func (q *lockQueue) join() {
	q.t.Helper()
	client, e := fmt.Sprint("client-", q.turn.Add(1)), &queueEntry{granted: make(chan any, 1)}
	go func() {
		resp, err := q.locks().Acquire(q.t.Context(), &latchkeyv1.AcquireRequest{
			LockKey: q.name, ClientId: client, LeaseTimeMs: longLease, BlockTimeMs: longLease,
			Permits: q.template.Permits, Of: q.template.Of, LockDelayMs: q.template.LockDelayMs,
		})
		if resp.GetAcquired() {
			e.granted <- resp.Grants[0].FencingToken
		} else {
			e.granted <- fmt.Sprint(resp, err)
		}
	}()
	q.until(client+" joins "+q.name, func(ctx context.Context) error {
		l, err := q.locks().Get(ctx, &latchkeyv1.GetRequest{LockKey: q.name})
		for _, p := range slices.Concat(l.GetHolders(), l.GetWaiters()) {
			if p.ClientId == client {
				e.Place = p
				return nil
			}
		}
		return fmt.Errorf("the lock is %v: %w", l, err)
	})
	if e.FencingToken <= q.highest {
		q.t.Fatalf("%s: token %d follows token %d", q.name, e.FencingToken, q.highest)
	}
	q.highest, q.entries = e.FencingToken, append(q.entries, e)
	q.expect("queued", e.FencingToken)
	q.check()
}

// check waits for the grants that are due, and compares the queue at every node.
func (q *lockQueue) check() {
	q.t.Helper()
	var holders, waiters []int64
	for i, e := range q.entries {
		if q.delayedBy != 0 || i >= max(1, int(q.template.Of)) {
			if waiters = append(waiters, e.FencingToken); len(e.granted) > 0 {
				q.t.Fatalf("%s: the acquire of waiter %d returned %v", q.name, e.FencingToken, <-e.granted)
			}
			continue
		}
		if holders = append(holders, e.FencingToken); e.holds {
			continue
		}
		select {
		case got := <-e.granted:
			if got != e.FencingToken {
				q.t.Fatalf("%s: the acquire of %d returned %v", q.name, e.FencingToken, got)
			}
		case <-q.bound().Done():
			q.t.Fatalf("%s: %d is not granted", q.name, e.FencingToken)
		}
		e.holds = true
		q.expect("granted", e.FencingToken)
	}
	tokens := func(places []*latchkeyv1.Place) (all []int64) {
		for _, p := range places {
			all = append(all, p.FencingToken)
		}
		return all
	}
	for range q.clients {
		l, err := q.locks().Get(q.bound(), &latchkeyv1.GetRequest{LockKey: q.name})
		q.must(err)
		if !slices.Equal(tokens(l.Holders), holders) || !slices.Equal(tokens(l.Waiters), waiters) || l.DelayedToken != q.delayedBy {
			q.t.Fatalf("got %v; want holders %v, waiters %v, delayed by %d", l, holders, waiters, q.delayedBy)
		}
	}
}

// release renews and releases the first holder.
func (q *lockQueue) release() {
	q.t.Helper()
	e := q.entries[0]
	_, err := q.locks().Renew(q.bound(), &latchkeyv1.RenewRequest{LockKey: q.name, ClientId: e.ClientId, FencingToken: e.FencingToken})
	q.must(err)
	_, err = q.locks().Release(q.bound(), &latchkeyv1.ReleaseRequest{LockKey: q.name, ClientId: e.ClientId, FencingToken: e.FencingToken})
	q.must(err)
	q.entries = q.entries[1:]
	q.expect("released", e.FencingToken)
	q.check()
}

// revoke ends the holder's lease, which starts its lock delay.
func (q *lockQueue) revoke() {
	q.t.Helper()
	e := q.entries[0]
	_, err := q.next().Revoke(q.bound(), clientv3.LeaseID(e.SessionId))
	q.must(err)
	q.entries, q.delayedBy = q.entries[1:], e.FencingToken
	q.expect("released", e.FencingToken)
	q.check()
}

// lift ends the lock delay.
func (q *lockQueue) lift() {
	q.t.Helper()
	_, err := q.locks().ForceRelease(q.bound(), &latchkeyv1.ForceReleaseRequest{LockKey: q.name, FencingToken: q.delayedBy})
	q.must(err)
	q.delayedBy = 0
	q.check()
}

// checkEvents waits for the last event and compares all.
func (q *lockQueue) checkEvents() {
	q.t.Helper()
	var got []string
	q.until("events of "+q.name, func(context.Context) error {
		q.mu.Lock()
		defer q.mu.Unlock()
		if got = slices.Clone(q.got); len(got) < len(q.want) && !slices.Contains(got, q.want[len(q.want)-1]) {
			return fmt.Errorf("got %q, want %q", got, q.want)
		}
		return nil
	})
	if diff := cmp.Diff(q.want, got); diff != "" {
		q.t.Errorf("events of %s (-want +got):\n%s", q.name, diff)
	}
}

// churn acquires and releases a lock until stop is called, so that some requests and events meet a cutover.
// No request may fail.
func (u *lockUsers) churn(name string) (stop func()) {
	q := u.queue(name, nil)
	var stopped atomic.Bool
	done := make(chan error, 1)
	cycle := func(last int64) (int64, error) {
		resp, err := u.locks().Acquire(u.t.Context(), &latchkeyv1.AcquireRequest{LockKey: name, ClientId: name, LeaseTimeMs: longLease})
		if !resp.GetAcquired() || resp.Grants[0].FencingToken <= last {
			return 0, fmt.Errorf("after token %d, an acquire returned %v: %w", last, resp, err)
		}
		token := resp.Grants[0].FencingToken
		for _, kind := range []string{"queued", "granted", "released"} {
			q.expect(kind, token)
		}
		_, err = u.locks().Release(u.t.Context(), &latchkeyv1.ReleaseRequest{LockKey: name, ClientId: name, FencingToken: token})
		return token, err
	}
	go func() {
		token, err := cycle(0)
		for ; err == nil && !stopped.Load(); token, err = cycle(token) {
			timing.Sleep(u.t.Context(), churnPause)
		}
		done <- err
	}()
	return func() {
		u.t.Helper()
		stopped.Store(true)
		u.must(<-done)
		q.checkEvents()
	}
}

const churnPause = 5 * time.Millisecond
