package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// hashedRevisions are the arguments of shard.Data.Fingerprint.
type hashedRevisions struct{ rev, floor int64 }

var fingerprintMethod = declareForShard(72, "Fingerprint", peercall.AnyNode,
	func(w *peercall.Wire, h *hashedRevisions) {
		w.Int(&h.rev)
		w.Int(&h.floor)
	},
	func(w *peercall.Wire, f *shard.Fingerprint) {
		w.Int(&f.Rev)
		w.Int(&f.Floor)
		w.Uint(&f.Sum)
	})

// Fingerprint calls shard.Data.Fingerprint on another node's replica.
func (l *Leaders) Fingerprint(ctx context.Context, node, shardID uint64, rev, floor int64) (shard.Fingerprint, error) {
	return fingerprintMethod.Call(ctx, l.Mesh, node, addressed[hashedRevisions]{shardID, hashedRevisions{rev, floor}})
}

func (get replicas) fingerprint(ctx context.Context, a addressed[hashedRevisions]) (shard.Fingerprint, error) {
	d := get(a.shardID)
	if d == nil {
		return shard.Fingerprint{}, raft.ErrNotLeader
	}
	return d.Fingerprint(ctx, a.request.rev, a.request.floor)
}
