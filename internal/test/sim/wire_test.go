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
)

// call is one call from a node to another, as tests that interfere see it.
type call struct {
	link
	// name is the method's; shard is the shard called, the system shard for the oracle.
	name  string
	shard uint64
	// count is the number of revisions requested, or of shards if they share the request.
	count int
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

// methodNames are the names by which tests know the methods (remote/system.go, remote/data.go).
var methodNames = map[byte]string{
	16: "Write", 17: "Confirm", 18: "CloseRevision", 19: "Raise", 20: "CompactTo", 21: "Renew", 22: "TimeToLive", 23: "AwaitEnded",
	1: "SystemPropose", 2: "SystemConfirm", askMethod: "Ask", 6: "Ask", 7: "Ask", 4: "CheckClaims", missedMethod: "Missed", 24: "Register", 25: "Drop", 26: "Applied", 29: "Finish", 30: "Abort", 31: "ResolveTransaction", 32: "RenewAhead", 33: "ReleaseLeases", promises: "CloseRevisions", waits: "Waits", open: "Open",
	49: "Write", 50: "Query", 51: "Piece", 52: "WriteMany", 61: "TakeOver", 70: "CommitBound", 71: "Write", 73: "RenewBatch", 80: "Quotas", 107: "Version", 108: "Probe", 120: "Attest", 121: "Usage", 130: "Poll",
	reportMethod: "Report", placementMethod: "Placement",
}

// These methods are about no single data shard.
const askMethod, missedMethod, reportMethod, placementMethod = 3, 28, 43, 46

// promises is about several shards, and waits about none.
const promises, waits = 40, 41

// providerMethod wraps a call from a node without a replica. Tests know it as "Provider" and the wrapped name.
const providerMethod = 48

// meteredMethod is providerMethod with a length-prefixed field before the wrapped call.
const meteredMethod = 90

// open is about a transaction, which the node coordinates.
const open = 42

// describe names a call. The shard's ID follows the method's number, if the method is about a shard.
func describe(request []byte) (call, error) {
	if request = relay.Unwrap(request); request == nil {
		return call{name: "Relay"}, nil
	}
	name := methodNames[request[0]]
	shardID, n := binary.Uvarint(request[1:])
	if request[0] == providerMethod {
		name = "Provider" + methodNames[request[1+n]]
	}
	if request[0] == meteredMethod {
		terms, m := binary.Uvarint(request[1+n:])
		name = "Provider" + methodNames[request[1+n+m+int(terms)]]
	}
	count := 0
	switch {
	case name == "Ask":
		count, shardID = int(shardID), shardmap.SystemShard
	case request[0] == missedMethod, request[0] == reportMethod, request[0] == placementMethod, name == "Probe", name == "Attest", name == "Usage", name == "Poll":
		shardID = 0
	case name != "" && request[0] < 16:
		shardID = shardmap.SystemShard
	case name == "" || n <= 0:
		return call{}, fmt.Errorf("sim: a call of method %d", request[0])
	case request[0] == promises, request[0] == waits, request[0] == open:
		shardID = 0
	}
	return call{name: name, shard: shardID, count: count}, nil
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
