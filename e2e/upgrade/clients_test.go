//go:build upgrade

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// clientTTL outlasts the restart of a client's only node.
const clientTTL = 30 * time.Second

// goClients is a workload of two Go clients per node, one of which routes. Each keeps one lock throughout, and contends
// for others with Do and with a lasting session. No lock may have two holders, or be lost by its holder.
type goClients struct {
	report *faults.Report
	nodes  []*clientv3.Client
	locks  [32]struct{ inside, token atomic.Int64 }
}

// spreadName returns names that alternate between the first and the last shard.
func spreadName(kind string, i int) string { return fmt.Sprintf("%c/%s/%d", "az"[i%2], kind, i) }

// Run holds and passes locks until load ends.
func (w *goClients) Run(load context.Context) {
	// The calls outlast the load, so that each holder learns whether it still has its lock.
	calls, abort := context.WithCancel(context.WithoutCancel(load))
	defer abort()
	var wg sync.WaitGroup
	for i, node := range w.nodes {
		for j, c := range []*client.Client{client.New(node), client.NewRouting(node)} {
			wg.Go(func() {
				var workers sync.WaitGroup
				workers.Go(func() { w.keep(calls, load, c, spreadName(fmt.Sprint("kept", j), i)) })
				workers.Go(func() { w.contendWithDo(calls, load, c) })
				workers.Go(func() { w.contendInSession(calls, load, c) })
				workers.Wait()
				_ = c.Close(calls) // what remains expires
			})
		}
	}
	<-load.Done()
	defer time.AfterFunc(clientTTL, abort).Stop()
	wg.Wait()
}

// Check has nothing to add, because Run reports each violation.
func (*goClients) Check(context.Context) {}

type lockedWork = func(context.Context, fence.Token) error

func (w *goClients) keep(calls, load context.Context, c *client.Client, name string) {
	err := c.Do(calls, name, func(context.Context, fence.Token) error {
		<-load.Done()
		return nil
	}, client.TTL(clientTTL))
	if err != nil {
		w.report.Violation("%s was not held throughout: %v", name, err)
	}
}

func (w *goClients) contendWithDo(calls, load context.Context, c *client.Client) {
	w.contend(load, func(name string, work lockedWork) error { return c.Do(calls, name, work, client.TTL(clientTTL)) })
}

func (w *goClients) contendInSession(calls, load context.Context, c *client.Client) {
	session, err := c.Open(calls, clientTTL)
	if err != nil {
		w.report.Violation("open a session: %v", err)
		return
	}
	w.contend(load, func(name string, work lockedWork) error {
		g, err := session.Acquire(calls, name)
		if err != nil {
			return err
		}
		return errors.Join(work(calls, g.Token()), g.Lost(), g.Release(calls))
	})
}

// contend holds one random lock after another. The client retries while a node is down, so no call may fail.
func (w *goClients) contend(load context.Context, hold func(name string, work lockedWork) error) {
	for timing.Sleep(load, 20*time.Millisecond) {
		i := rand.N(len(w.locks))
		name, l := spreadName("contended", i), &w.locks[i]
		err := hold(name, func(_ context.Context, token fence.Token) error {
			if n := l.inside.Add(1); n != 1 {
				w.report.Violation("%s has %d holders", name, n)
			}
			if last := l.token.Swap(int64(token)); int64(token) <= last {
				w.report.Violation("%s: token %d after %d", name, token, last)
			}
			timing.Sleep(load, 5*time.Millisecond)
			l.inside.Add(-1)
			return nil
		})
		if err != nil {
			w.report.Violation("%s: %v", name, err)
			return
		}
		w.report.Operations.Add(1)
	}
}
