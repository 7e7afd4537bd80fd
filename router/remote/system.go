package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/system"
)

// SystemLeader returns the leader of the system shard on another node as this node's
// replica knows it, nil if there is none.
func SystemLeader(mesh peercall.Mesh, c *system.Cluster) system.Leader {
	known, over := c.Replica().LeaderOfTerm()
	node := c.NodeOf(known.ReplicaID)
	if node == 0 || node == c.MemberID() {
		return nil
	}
	return &systemLeader{mesh: mesh, node: node, over: over}
}

// systemLeader is the system shard's leader on another node.
type systemLeader struct {
	client
}

var _ system.Leader = (*systemLeader)(nil)

// ServeSystem serves the methods of the system shard with this node's replica.
func ServeSystem(t *peercall.Table, l system.Leader) {
	t.Serve(systemProposeMethod, func(ctx context.Context, p proposal) (proposed, error) {
		result, index, err := l.Propose(ctx, p.kind, p.payload)
		return proposed{index, result}, err
	})
	t.Serve(systemConfirmMethod, func(ctx context.Context, _ peercall.None) (uint64, error) { return l.Confirm(ctx) })
	serveOracle(t, l)
}

// proposal is a command for the system shard.
type proposal struct {
	kind    raft.Kind
	payload []byte
}

// proposed is the result of a proposal, and a log index at which it has applied.
type proposed struct {
	index  uint64
	result any
}

var systemProposeMethod = peercall.System.Declare(1, "SystemPropose", peercall.Leadership,
	func(w *peercall.Wire, p *proposal) {
		w.Byte(&p.kind)
		w.Rest(&p.payload)
	},
	func(w *peercall.Wire, p *proposed) {
		w.Uint(&p.index)
		systemResultFields(w, &p.result)
	})

// The result types of a system shard command.
const (
	resultNone  uint64 = 0
	resultFalse uint64 = 1
	resultTrue  uint64 = 2
	resultText  uint64 = 3
)

// systemResultFields describes the result of a command, which is a bool, a text or nothing.
func systemResultFields(w *peercall.Wire, result *any) {
	kind := resultNone
	switch v := (*result).(type) {
	case bool:
		kind = resultFalse
		if v {
			kind = resultTrue
		}
	case string:
		kind = resultText
	default:
		w.Require(v == nil)
	}
	w.Uint(&kind)
	switch kind {
	case resultFalse, resultTrue:
		*result = kind == resultTrue
	case resultText:
		w.Variant(result, (*peercall.Wire).Bytes[string])
	default:
		w.Require(kind == resultNone)
	}
}

// Propose puts a command through the leader's log.
func (l *systemLeader) Propose(ctx context.Context, kind raft.Kind, payload []byte) (result any, index uint64, err error) {
	p, err := l.callOnce(ctx, systemProposeMethod, proposal{kind, payload})
	return p.result, p.index, err
}

var systemConfirmMethod = peercall.System.Declare(2, "SystemConfirm", peercall.Leadership, peercall.Nothing, logIndex)

// Confirm confirms the leadership with a read barrier.
func (l *systemLeader) Confirm(ctx context.Context) (index uint64, err error) {
	return l.callIdempotent(ctx, systemConfirmMethod, peercall.None{})
}
