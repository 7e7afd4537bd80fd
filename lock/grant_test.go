package lock

import (
	"context"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/router"
)

// lateOutcomes delays the outcome of each write.
type lateOutcomes struct {
	Keyspace

	by time.Duration
}

func (s lateOutcomes) Write(ctx context.Context, b router.Batch) {
	s.Keyspace.Write(ctx, b)
	time.Sleep(s.by)
}

func TestGrantRenewsUnlessItsLeaseIsFresh(t *testing.T) {
	for name, test := range map[string]struct {
		request Request
		delay   time.Duration
		renews  bool
	}{
		"new lease":       {Request{Name: "l", TTL: 9 * time.Second}, 2500 * time.Millisecond, false},
		"slow command":    {Request{Name: "l", TTL: 9 * time.Second}, 3 * time.Second, true},
		"session":         {Request{Name: "l", Session: 1}, 2500 * time.Millisecond, false},
		"slow session":    {Request{Name: "l", Session: 1}, 3 * time.Second, true},
		"skipped renewal": {Request{Name: "l", Session: 1, SkipRenewal: true}, 0, false},
	} {
		for _, mode := range []string{"single", "grouped"} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				run(t, whole, func(e *env) {
					_, err := e.router.LeaseGrant(e.ctx(), &pb.LeaseGrantRequest{ID: 1, TTL: 9})
					check(e.t, err)
					e.store = lateOutcomes{e.store, test.delay}
					if mode == "single" {
						_, err = e.Acquire(e.ctx(), &test.request)
					} else {
						p, c := e.Prepare(e.ctx(), &test.request)
						if p.Settle(router.WriteOne[*lockcmd.Result](e.ctx(), e.store, c, router.WithinQuota)) == test.renews {
							e.t.Errorf("Settle returned %v", test.renews)
						}
						_, err = p.Finish(e.ctx())
					}
					if n := e.renewals.Load(); err != nil || (n > 0) != test.renews {
						e.t.Errorf("%d renewals: %v", n, err)
					}
				})
			})
		}
	}
}

func TestSessionLifeCountsFromBeforeTheCommand(t *testing.T) {
	run(t, whole, func(e *env) {
		session, err := e.OpenSession(e.ctx(), time.Minute, "")
		check(e.t, err)
		e.store = lateOutcomes{e.store, time.Second}
		want := life(time.Now(), 60)
		if g, err := e.Acquire(e.ctx(), &Request{Name: "l", Session: session.ID}); err != nil || g.Life != want {
			e.t.Errorf("got %+v, %v; want %+v", g, err, want)
		}
	})
}

func TestNewLeasesAreOnTheShardOfTheirLock(t *testing.T) {
	run(t, shardmap.FirstMap([][]byte{[]byte("m")}), func(e *env) {
		for i := range 20 {
			name := fmt.Sprintf("%c%d", "az"[i%2], i)
			held, err := e.Lock(e.ctx(), []byte(name+"-lock"), 0)
			check(e.t, err)
			leader, err := e.Campaign(e.ctx(), []byte(name+"-election"), 0, nil)
			check(e.t, err)
			session, err := e.OpenSession(e.ctx(), time.Minute, name)
			check(e.t, err)
			for call, id := range map[string]int64{"Lock": held.Lease, "Campaign": leader.Lease, "OpenSession": session.ID} {
				if got, want := e.router.ShardOfLease(id), e.router.ShardOfKey([]byte(name)); got != want {
					e.t.Errorf("%s of %s: the lease is on shard %d, and the lock on shard %d", call, name, got, want)
				}
			}
		}
	})
}
