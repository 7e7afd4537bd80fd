//go:build integration

package clients

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// freezable is a cluster of three nodes, one of which the test will freeze.
type freezable struct {
	*faults.Cluster
	t      *testing.T
	victim *faults.Node
	// healthy is a client of another node.
	healthy *clientv3.Client
}

func newFreezable(t *testing.T, leader bool) *freezable {
	t.Helper()
	c := &freezable{t: t, Cluster: must(faults.New(faults.Options{
		Binary: must(harness.Server()), Nodes: 3, Dir: t.TempDir(), Args: []string{"--bcrypt-cost", "4"},
	}))}
	t.Cleanup(func() { _ = c.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	if err := c.Start(ctx); err != nil {
		t.Fatal(err)
	}
	var at int
	eventually(t, "a leader", func() bool {
		at = slices.IndexFunc(c.Nodes, func(n *faults.Node) bool { return (must(n.ShardsLed(ctx)) > 0) == leader })
		return at >= 0
	})
	c.victim, c.healthy = c.Nodes[at], harness.Dial(t, c.Nodes[(at+1)%3].Client)
	t.Cleanup(func() { _ = c.healthy.Close() })
	return c
}

// start runs a subcommand with all nodes as its endpoints.
func (c *freezable) start(args ...string) *background {
	return inBackground(c.t, latchkey(c.t, &harness.Process{Addr: strings.Join(c.Endpoints(), ",")}, args...))
}

func TestFrozenNodeKeepsSessions(t *testing.T) {
	t.Parallel()
	for _, name := range testenv.Sized([]string{"leader with auth"}, []string{"follower", "leader", "leader with auth"}) {
		t.Run(name, func(t *testing.T) {
			c, ctx := newFreezable(t, name != "follower"), t.Context()
			config := clientv3.Config{Endpoints: c.Endpoints(), Logger: zap.NewNop()}
			if strings.HasSuffix(name, "auth") {
				config.Username, config.Password = "root", "secret"
				must(c.healthy.UserAdd(ctx, "root", "secret"))
				must(c.healthy.UserGrantRole(ctx, "root", "root"))
				must(c.healthy.AuthEnable(ctx))
			}
			etcd := must(clientv3.New(config))
			defer etcd.Close()
			locks := client.New(etcd)
			sessions, grants := make([]*client.Session, 40), make([]*client.Grant, 40)
			for i := range sessions {
				sessions[i] = must(locks.Open(ctx, 6*time.Second))
				grants[i] = must(sessions[i].Acquire(ctx, fmt.Sprint("L", i)))
				time.Sleep(100 * time.Millisecond) // spreads the renewals; half will have a stream
			}
			must(0, c.victim.Freeze())
			least := time.Hour
			for began := time.Now(); time.Since(began) < 18*time.Second; time.Sleep(20 * time.Millisecond) {
				for _, s := range sessions {
					least = min(least, s.Left())
				}
			}
			lost := len(slices.DeleteFunc(slices.Clone(grants), func(g *client.Grant) bool { return g.Lost() == nil }))
			if t.Logf("%d of 40 sessions lost; the smallest margin was %v", lost, least); lost > 0 {
				t.FailNow()
			}
			// Every call still works, and the requests that the node executes after the thaw do no harm.
			ctx, cancel := context.WithTimeout(ctx, harness.LongWait)
			defer cancel()
			for i, g := range grants[:6] {
				must(0, g.Release(ctx))
				must(0, must(sessions[i].Acquire(ctx, "shared")).Release(ctx))
				must(0, must(locks.Open(ctx, time.Minute)).Close(ctx))
				grants[i] = must(sessions[i].TryAcquire(ctx, g.Name()))
			}
			must(0, c.victim.Thaw())
			must(0, c.victim.AwaitHealthy(ctx))
			time.Sleep(time.Second)
			must(sessions[39].Acquire(ctx, "shared"))
			for i, g := range grants {
				if err := g.Lost(); err != nil {
					t.Errorf("%s after the thaw: %v", g.Name(), err)
				}
				must(0, sessions[i].Close(ctx))
			}
		})
	}
}

// Waiters learn of their grant, and holders of a force-release, whichever node they were using.
func TestFrozenNodeLockCommand(t *testing.T) {
	const n = 36
	c, ctx := newFreezable(t, true), t.Context()
	var holders, waiters [n]*background
	for i := range n {
		holders[i] = c.start("lock", fmt.Sprint("L", i), "--", "sh", "-c", "echo $LATCHKEY_FENCING_TOKEN; exec sleep 300")
		holders[i].out.await(t, "\n")
		waiters[i] = c.start("lock", fmt.Sprint("L", i), "--", "echo", "acquired")
	}
	eventually(t, "all waiters", func() bool { return must(c.healthy.Get(ctx, "L", clientv3.WithPrefix())).Count == 2*n })
	must(0, c.victim.Freeze())
	eventually(t, "a new leader", func() bool { _, err := c.healthy.Put(ctx, "probe", ""); return err == nil })
	for i, h := range holders {
		r := &latchkeyv1.ForceReleaseRequest{LockKey: fmt.Sprint("L", i)}
		must(fmt.Sscan(h.out.String(), &r.FencingToken))
		if _, err := latchkeyv1.NewLocksClient(c.healthy.ActiveConnection()).ForceRelease(ctx, r); err != nil {
			t.Error(err)
		}
	}
	released := time.Now()
	for i := range n {
		holders[i].wantExit(t, 1, "force-released")
		waiters[i].wantExit(t, 0, "acquired")
	}
	t.Logf("all %d holders and %d waiters had exited %v after the last force-release", n, n, time.Since(released))
}

func TestLocksWatchFailsOver(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*faults.Node) error{"frozen": (*faults.Node).Freeze, "killed": (*faults.Node).Kill} {
		t.Run(name, func(t *testing.T) {
			c := newFreezable(t, false)
			l := &locks{t, c.healthy, client.New(c.healthy), "L"}
			s := l.open()
			first := l.acquire(s)
			// The watch starts on the victim, because the other endpoint is unreachable.
			other := harness.NewLink(t, c.healthy.Endpoints()[0])
			other.SetCut(true)
			watch := c.start("locks", "watch", "L", "--endpoints", c.victim.Client+","+other.Addr)
			watch.out.await(t, "granted")
			other.SetCut(false)
			must(0, fail(c.victim))
			l.release(first)
			l.acquire(s, client.As("last"))
			watch.out.await(t, "last")
			eventually(t, "the second grant", func() bool { return strings.Count(watch.out.String(), "granted") > 1 })
			if out := watch.out.String(); strings.Count(out, "granted") != 2 || strings.Count(out, "released") != 1 {
				t.Errorf("want two grants and one release:\n%s", out)
			}
		})
	}
}
