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
	"github.com/latchkey-db/latchkey/shard"
)

// Write forwards commands to the leader. It first estimates their cost from this node's replica, to reject one that would
// take too long to apply and to reserve memory for the response.
func (l providerLeader) Write(ctx context.Context, commands []shard.Command, mode shard.WaitMode) []raft.Outcome {
	if mode == shard.NoWait {
		return l.writeCheap(ctx, commands)
	}
	return shard.InOrder(commands, func(c shard.Command) raft.Outcome { return l.writeReserved(ctx, c) })
}

// writeReserved proposes a command that may wait. The coordinator of a transaction has already checked the cost of its steps.
func (l providerLeader) writeReserved(ctx context.Context, c shard.Command) raft.Outcome {
	if !c.IsStep() {
		request, err := c.Message()
		if err != nil {
			return raft.Outcome{Err: err}
		}
		c.Decoded = request
		release, err := reserve(ctx, l.at.d, c.Kind, request)
		if err != nil {
			return raft.Outcome{Err: err}
		}
		defer release()
	}
	return l.to.Write(ctx, []shard.Command{c}, shard.MayWait)[0]
}

// writeCheap proposes the cheap commands, and declines the others.
func (l providerLeader) writeCheap(ctx context.Context, commands []shard.Command) []raft.Outcome {
	outcomes := make([]raft.Outcome, len(commands))
	chosen := make([]shard.Command, 0, len(commands))
	var decoder fastpb.Decoder
	v := l.at.d.View()
	for i := range commands {
		if request, err := commands[i].Decode(&decoder); err == nil && cheap(ctx, v, request) {
			chosen = append(chosen, commands[i])
		} else {
			outcomes[i].Err = raft.ErrWouldWait
		}
	}
	v.Close()
	if len(chosen) == 0 {
		return outcomes
	}
	results := l.to.Write(ctx, chosen, shard.NoWait)
	for i := range outcomes {
		if outcomes[i].Err == nil {
			outcomes[i] = results[0]
			results = results[1:]
		}
	}
	return outcomes
}

// cheap reports whether reserve would need neither a turn at large scans nor a reservation for the response.
func cheap(ctx context.Context, v *mvcc.View, request proto.Message) bool {
	switch request.(type) {
	case *lockcmd.Command, *pb.LeaseGrantRequest:
		return true
	}
	size, heavy, err := v.EstimateWrite(ctx, AsTxn(request), budget.FreeBytes)
	return err == nil && !heavy && size <= budget.FreeBytes
}
