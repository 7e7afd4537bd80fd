//go:build integration

package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/lock"
)

// outliveGrants renews a session only by acquires, and reads its last entry until the life of that grant is over.
func (w *workload) outliveGrants(rnd *rand.Rand, checked *calls) {
	c, directory := w.c, w.directory(rnd)
	var session *lock.Session
	var last *lock.Grant
	for range 2 + rnd.IntN(2) {
		time.Sleep(time.Duration(rnd.IntN(1600)) * time.Millisecond) // sometimes long enough for a checkpoint
		p := c.any(rnd)
		if p == nil || !p.enter() {
			continue
		}
		locks, name := p.locks(), fmt.Sprint(directory, rnd.Uint64())
		if session == nil {
			session, _ = locks.OpenSession(p.ctx, 2*time.Second, name)
		} else if g, err := locks.Acquire(p.ctx, &lock.Request{Name: name, Session: session.ID}); err == nil && !p.dead.Load() {
			last = g
		}
		locks.Close()
		p.leave()
	}
	if last == nil {
		return
	}
	end := time.UnixMilli(int64(last.Expires))
	for time.Sleep(time.Until(end) - 400*time.Millisecond); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		p := c.any(rnd)
		if p == nil || !p.enter() {
			continue
		}
		resp, err := p.router.Range(p.ctx, &pb.RangeRequest{Key: []byte(last.Key)})
		p.leave()
		if early := time.Until(end); err == nil && early > 0 {
			if checked.next(); len(resp.Kvs) == 0 {
				w.tb.Errorf("the session of %s ended at least %v early", last.Key, early)
			}
		}
	}
}

func TestRandomSessionsOutliveTheirGrants(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 30)) {
		untilShown(t, options{seed: first + round, splits: fourShards, snapshotEntries: 400, hides: hideOnOne}, func(c *cluster) {
			w := newWorkload(c.tb, c)
			c.net.setFaults(faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5})
			var checked calls
			for i := range uint64(60) {
				w.wg.Go(func() {
					for rnd := rand.New(rand.NewPCG(c.options.seed, 12_000+i)); !w.stopped(); {
						w.outliveGrants(rnd, &checked)
					}
				})
			}
			chaos{transfers: 300 * time.Millisecond, campaigns: 2 * time.Second, cuts: 3 * time.Second, deaths: 5 * time.Second}.wreak(w)
			time.Sleep(6 * time.Second)
			if p := c.any(rand.New(rand.NewPCG(c.options.seed, 0))); p != nil && p.enter() {
				_, _ = p.splitting("b/5").wait() // the faults may abort it
				p.leave()
			}
			time.Sleep(6 * time.Second)
			w.end()
			w.wg.Wait()
			if w.calm(); checked.made() < 100 {
				c.unshown("only %d reads checked a grant", checked.made())
			}
		})
	}
}
