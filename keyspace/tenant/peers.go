package tenant

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/router/peercall"
)

// request is a message to another node's enforcer. The response has the usage of each of Prefixes.
type request struct {
	// Shard and Prefixes request a measurement.
	Shard    uint64   `json:"shard,omitempty"`
	Prefixes [][]byte `json:"prefixes,omitempty"`
	// Node and Demand report the sender's recent puts per second.
	Node   uint64   `json:"node,omitempty"`
	Demand []demand `json:"demand,omitempty"`
}

type demand struct {
	Prefix []byte  `json:"prefix"`
	Rate   float64 `json:"rate"`
}

// Only a measurement needs the leader. The method is called only in a cluster that has quotas.
var quotasMethod = peercall.Node.Declare(80, "Quotas", peercall.Leadership, (*peercall.Wire).JSON[request], (*peercall.Wire).JSON[[]usage])

// ServePeers serves the enforcers of other nodes.
func (e *Enforcer) ServePeers(t *peercall.Table) { t.Serve(quotasMethod, e.serve) }

func (e *Enforcer) serve(ctx context.Context, r request) ([]usage, error) {
	if len(r.Prefixes) > 0 {
		return e.measureHere(ctx, r.Shard, r.Prefixes)
	}
	t := e.current()
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, d := range r.Demand {
		if a := t.accounts[string(d.Prefix)]; a != nil {
			a.rate.peers[r.Node] = peerDemand{d.Rate, time.Now()}
			a.rate.divide(a.limits.Rate)
		}
	}
	return []usage{}, nil
}

func (e *Enforcer) call(ctx context.Context, node uint64, r request) ([]usage, error) {
	if node == e.c.Self {
		return e.measureHere(ctx, r.Shard, r.Prefixes)
	}
	return quotasMethod.Call(ctx, e.c.Mesh, node, r)
}
