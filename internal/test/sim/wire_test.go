package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/peer/relay"
	"github.com/latchkey-db/latchkey/router/peercall"
)

// call is one call from a node to another, as tests that interfere see it.
type call struct {
	link
	// name is the method's; shard is the shard called, the system shard for the oracle.
	name  string
	shard uint64
	// count is the number of revisions requested, or of shards if they share the request.
	count int
	// batch is set for the writes to a provider that must not wait.
	batch bool
}

// interference is what a test does to one call. Its delays come on top of the
// network's.
type interference struct {
	// refuse has the call not arrive.
	refuse bool
	// before and after are how long the call and its answer take.
	before, after time.Duration
	// forget has the answer not arrive.
	forget bool
	// again is how long after the call it is carried out once more, 0 for never.
	again time.Duration
}

// errLost is what a call hears that did not arrive or was not answered.
var errLost = errors.New("sim: the call was lost")

// carry makes one call to another node. arrived says whether it may have been carried
// out.
func (p *process) carry(ctx context.Context, c call, fn func(context.Context, *process) error) (arrived bool, err error) {
	s := p.node.c
	c.from = p.node.id
	var f interference
	// Reports and probes are background traffic, which a test of some other call does not expect.
	if d := s.interfere.Load(); d != nil && c.name != "Report" && c.name != "Relay" && c.name != "Poll" {
		f = (*d)(c)
	}
	n := s.net
	if f.refuse || p.dead.Load() || !n.passes(c.link) || n.drawn(func(f faults) int { return f.loseCall }) {
		return s.awaitLoss(ctx), errLost
	}
	if !pause(ctx, s.way(c.link)+f.before+n.dawdle()) {
		return false, context.Cause(ctx)
	}
	to := s.answering(c.to)
	if to == nil || !letIn(p, to) || !to.enter() {
		return s.awaitLoss(ctx), errLost
	}
	err = fn(ctx, to)
	to.leave()
	if f.again > 0 {
		s.wg.Go(func() {
			if pause(s.ctx, f.again) && to.enter() {
				_ = fn(s.ctx, to)
				to.leave()
			}
		})
	}
	if f.forget || to.dead.Load() || p.dead.Load() || !n.passes(link{c.to, c.from}) || n.drawn(func(f faults) int { return f.loseAnswer }) {
		s.awaitLoss(ctx)
		return true, errLost
	}
	if !pause(ctx, s.way(link{c.to, c.from})+f.after+n.dawdle()) {
		return true, context.Cause(ctx)
	}
	return true, err
}

// pause waits and reports whether ctx lasted.
func pause(ctx context.Context, d time.Duration) bool { return timing.Sleep(ctx, d) }

// mesh makes calls between nodes.
type mesh struct{ p *process }

var _ peer.Network = mesh{}

// meteredMethod is the variant of "Provider" that has a length-prefixed field before the wrapped call.
const meteredMethod = 90

// batchMethod is the variant of "Write" with which a provider takes a batch.
const batchMethod = 52

// describe names a call as its declaration does. A call for a provider is "Provider" and the wrapped call's name.
func describe(request []byte) (call, error) {
	if request = relay.Unwrap(request); request == nil {
		return call{name: "Relay"}, nil
	}
	method, ok := peercall.Lookup(request[0])
	if !ok {
		return call{}, fmt.Errorf("sim: a call of method %d", request[0])
	}
	c := call{name: method.Name}
	first, n := binary.Uvarint(request[1:])
	switch method.Target {
	case peercall.Node:
	case peercall.System:
		c.shard = shardmap.SystemShard
	case peercall.Shard:
		c.shard = first
	}
	switch method.Name {
	case "Ask":
		c.count = int(first)
	case "Provider":
		rest := request[1+n:]
		if method.Number == meteredMethod {
			terms, m := binary.Uvarint(rest)
			rest = rest[m+int(terms):]
		}
		wrapped, _ := peercall.Lookup(rest[0])
		c.name += wrapped.Name
		c.batch = wrapped.Number == batchMethod
	}
	return c, nil
}

func (m mesh) Call(ctx context.Context, node uint64, request []byte) (answer []byte, err error) {
	c, err := describe(request)
	if err != nil {
		return nil, err
	}
	c.to = node
	arrived, err := m.p.carry(ctx, c, func(ctx context.Context, to *process) error {
		answer = (*to.handler.Load())(ctx, m.p.node.id, request)
		for _, message := range [][]byte{request, answer} {
			m.p.node.c.meter.Load().message(link{m.p.node.id, node}, c.name, len(message))
		}
		return nil
	})
	switch {
	case !errors.Is(err, errLost):
		return answer, err
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case arrived:
		return nil, peer.ErrLost
	default:
		return nil, peer.ErrUnsent
	}
}

func (m mesh) Handle(h func(context.Context, uint64, []byte) []byte) { m.p.handler.Store(&h) }

// The simulated network has no connections to open or close.
func (mesh) Reach(uint64)  {}
func (mesh) Forget(uint64) {}
func (mesh) Close()        {}

func (m mesh) ReachedFor(node uint64) (time.Duration, bool) {
	c := m.p.node.c
	to := c.answering(node)
	if to == nil || !c.net.connects(m.p.node.id, node) {
		return 0, false
	}
	return min(time.Since(m.p.since), time.Since(to.since)), true
}

func (m mesh) HostWire(host string) peer.HostWire {
	return &transport{net: m.p.node.c.net, p: m.p, endpoint: endpoint{m.p.node.id, host == "system"}, dead: &m.p.dead}
}
