package sim

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/placement/control"
	"github.com/latchkey-db/latchkey/shard"
)

// firstTarget is the ID of the first reshard of fourShards, and of its first target.
const firstTarget = shardD + 1

// resharding is bubble for a cluster that can reshard.
func resharding(t *testing.T, fn func(c *cluster)) {
	t.Helper()
	bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, snapshotEntries: never}, fn)
}

// operation is a reshard that runs while the test goes on.
type operation struct {
	c *cluster
	*later[struct{}]
}

func (p *process) splitting(at ...string) operation {
	var split [][]byte
	for _, key := range at {
		split = append(split, []byte(key))
	}
	return operation{p.node.c, meanwhile(func() (none struct{}, err error) { return none, p.member.Resharding.Split(p.ctx, split, nil) })}
}

func (p *process) merging(at string) operation {
	return operation{p.node.c, meanwhile(func() (none struct{}, err error) { return none, p.member.Resharding.Merge(p.ctx, []byte(at), nil) })}
}

// ends waits for the operation, which must end with an error that is want.
func (o operation) ends(want error) {
	o.c.tb.Helper()
	if _, err := o.wait(); !errors.Is(err, want) {
		o.c.tb.Fatalf("the reshard ended with %v, want %v", err, want)
	}
}

func (o operation) commits() {
	o.c.tb.Helper()
	o.ends(nil)
}

func (o operation) aborts() {
	o.c.tb.Helper()
	o.ends(control.ErrAborted)
}

// holdAt starts a reshard and returns when its worker has reached a step. The worker stays there, whatever
// happens to the reshard, until resume is called.
func (c *cluster) holdAt(step string, start func() operation) (o operation, resume func()) {
	c.tb.Helper()
	var came atomic.Bool
	reached, resumed := make(chan struct{}), make(chan struct{})
	c.atStep.Store(new(func(_ context.Context, at string) {
		if at == step && !came.Swap(true) {
			close(reached)
			select {
			case <-resumed:
			case <-c.ctx.Done():
			}
		}
	}))
	o = start()
	select {
	case <-reached:
	case <-o.done:
		c.tb.Fatalf("the reshard ended before step %q: %v", step, o.err)
	}
	return o, sync.OnceFunc(func() { close(resumed) })
}

// splitB splits shard B at b/m, with node 1 as the worker.
func (c *cluster) splitB() operation { return c.node(1).splitting("b/m") }

// hideTargets keeps node 3 from hearing of any new shard, so that it goes on routing by the old map.
func (c *cluster) hideTargets() {
	c.net.setDecide(func(l link, _ bool, m *raftpb.Message) fate {
		return fate{lose: (l.to == 3 || l.from == 3) && m.ShardID >= firstTarget}
	})
}

// silenceSystem takes the system shard's quorum away.
func (c *cluster) silenceSystem() {
	c.net.setDecide(func(_ link, system bool, _ *raftpb.Message) fate { return fate{lose: system} })
}

// command proposes a command at a shard's leader.
func (c *cluster) command(id uint64, kind shard.Kind, m proto.Message) error {
	_, err := shard.WriteOne(c.ctx, c.leader(c.ctx, id).local.Get(id), nil, kind, m)
	return err
}

// step proposes a step of a reshard at a shard's leader, and reports whether the shard is frozen afterwards.
func (c *cluster) step(id uint64, kind shard.Kind, reshardID uint64) (frozen bool) {
	c.tb.Helper()
	if err := c.command(id, kind, &reshardcmd.Step{Reshard: reshardID}); err != nil && !errors.Is(err, shard.ErrFrozen) {
		c.tb.Fatal(err)
	}
	return c.leader(c.ctx, id).local.Get(id).Frozen()
}

// blocks fails the test if a call returns within a second.
func blocks[T any](tb testing.TB, what string, l *later[T]) *later[T] {
	tb.Helper()
	select {
	case <-l.done:
		tb.Fatalf("%s did not wait: %v, %v", what, l.resp, l.err)
	case <-time.After(time.Second):
	}
	return l
}

// must returns the response of a call that has to succeed.
func must[T any](tb testing.TB, l *later[T]) T {
	tb.Helper()
	resp, err := l.wait()
	if err != nil {
		tb.Fatal(err)
	}
	return resp
}

// hang attaches keys to a lease.
func (p *process) hang(tb testing.TB, id int64, names ...string) {
	tb.Helper()
	for _, key := range names {
		if err := p.attach(tb, key, id); err != nil {
			tb.Fatalf("attach %s: %v", key, err)
		}
	}
}

// holdsKeys fails the test unless the cluster has exactly n keys.
func (p *process) holdsKeys(tb testing.TB, n int) {
	tb.Helper()
	if found, _ := p.read(tb, "\x00", "\x00"); len(found) != n {
		tb.Fatalf("node %d reads %v, want %d keys", p.node.id, found, n)
	}
}

func (p *process) renewing(id int64) *later[*pb.LeaseKeepAliveResponse] {
	return meanwhile(func() (*pb.LeaseKeepAliveResponse, error) { return p.router.LeaseRenew(p.ctx, id, nil) })
}
