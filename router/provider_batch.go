package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/format/fastpb"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
)

// WriteMany makes one attempt at each of a gateway's small writes. A write that would delay the others gets
// raft.ErrWouldWait, and has had no effect. After an error, no write has had an effect.
func (h *Providing) WriteMany(ctx context.Context, shardID uint64, commands []shard.Sent) (outcomes []raft.Outcome, _ provider.Status, _ error) {
	status, err := h.withLeader(ctx, shardID, func(ctx context.Context, at servingReplica, l leader.Leader) error {
		outcomes = at.writeCheap(ctx, l, commands)
		return nil
	})
	return outcomes, status, err
}

// writeCheap proposes the cheap commands, and declines the others.
func (h servingReplica) writeCheap(ctx context.Context, l leader.Leader, commands []shard.Sent) []raft.Outcome {
	outcomes, chosen := make([]raft.Outcome, len(commands)), make([]shard.Sent, 0, len(commands))
	var decoder fastpb.Decoder
	v := h.d.View()
	for i := range commands {
		if request, err := commands[i].Decode(&decoder); err == nil && cheap(ctx, v, request) {
			chosen = append(chosen, commands[i])
		} else {
			outcomes[i].Err = raft.ErrWouldWait
		}
	}
	v.Close()
	// A follower forwards a lone command in a call that may wait, which would delay the response for the declined ones.
	if len(chosen) == 0 || len(chosen) == 1 && len(commands) > 1 {
		return leader.FailAll(commands, raft.ErrWouldWait)
	}
	results := l.WriteBatch(ctx, chosen, nil)
	for i := range outcomes {
		if outcomes[i].Err == nil {
			outcomes[i], results = results[0], results[1:]
		}
	}
	return outcomes
}

// cheap reports whether writeReserved would need neither a turn at large scans nor a reservation for the response.
func cheap(ctx context.Context, v *mvcc.View, request proto.Message) bool {
	switch request.(type) {
	case *lockcmd.Command, *pb.LeaseGrantRequest:
		return true
	}
	size, heavy, err := v.EstimateWrite(ctx, AsTxn(request), budget.FreeBytes)
	return err == nil && !heavy && size <= budget.FreeBytes
}
