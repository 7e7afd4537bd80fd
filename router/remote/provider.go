package remote

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
)

// Providers reaches the replicas on other nodes.
type Providers struct {
	Mesh peercall.Mesh
}

var _ leader.Providers = Providers{}

// Provider returns a node's replica of a shard.
func (h Providers) Provider(to provider.Target, shardID uint64, note func(*provider.Status)) leader.Provider {
	wrapped := &envelope{mesh: h.Mesh, shardID: shardID, note: note}
	return &remoteProvider{mesh: wrapped, node: to.Node, over: to.Over, shardID: shardID}
}

// remoteProvider is a replica on another node.
type remoteProvider struct {
	shardCalls
}

// RenewBatch renews nothing: a gateway without a replica renews each lease separately.
func (*remoteProvider) RenewBatch(context.Context, shard.AuthEpoch, []int64) (ttls []int64, err error) {
	return nil, raft.ErrWouldWait
}

// CommitBound is of use only with a local replica. A gateway without one queries the provider for a scoped barrier.
func (*remoteProvider) CommitBound(context.Context) (uint64, error) { return 0, errors.ErrUnsupported }

// A query names the log index or the revision that it reads at, or has the provider pass a read barrier. It is sent only in an envelope.
var queryMethod = declareForShard(50, "Query", peercall.AnyNode,
	(*peercall.Wire).Proto[*provider.Query], (*peercall.Wire).Proto[*provider.Answer])

// Query reads the replica.
func (h *remoteProvider) Query(ctx context.Context, q *provider.Query) (*provider.Answer, error) {
	to := h
	if q.GetRead() != nil || q.GetView() != nil || listsLeases(q) {
		to = h.metered(ctx)
	}
	return to.ask(ctx, queryMethod, q)
}
