package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// These methods carry the commands of a gateway without a replica, so a response has the results.
var (
	writeMethod = declareForLeader(49, "Write", commandFields, resultFields,
		func(ctx context.Context, l leader.Leader, c shard.Command) (any, error) {
			o := l.Write(ctx, []shard.Command{c}, shard.MayWait)[0]
			return o.Result, o.Err
		})
	writeListMethod = declareForLeader(52, "Write", commandsFields, outcomesFields,
		func(ctx context.Context, l leader.Leader, commands []shard.Command) ([]raft.Outcome, error) {
			return l.Write(ctx, commands, shard.NoWait), nil
		})
)

func outcomesFields(w *peercall.Wire, outcomes *[]raft.Outcome) {
	const perOutcome = 64
	w.Grow(perOutcome * len(*outcomes))
	w.Repeated(outcomes, func(w *peercall.Wire, o *raft.Outcome) {
		w.Outcome(&o.Err, func() { resultFields(w, &o.Result) })
	})
}

// Write has the provider put commands through the log, and returns their outcomes.
func (h *remoteProvider) Write(ctx context.Context, commands []shard.Command, mode shard.WaitMode) []raft.Outcome {
	if mode == shard.NoWait {
		return h.writeList(ctx, commands)
	}
	return shard.InOrder(commands, func(c shard.Command) raft.Outcome {
		to := h
		if !c.IsStep() {
			to = h.metered(ctx)
		}
		result, err := to.submit(ctx, writeMethod, c)
		return raft.Outcome{Result: result, Err: err}
	})
}

// writeList sends commands that must not wait.
func (h *remoteProvider) writeList(ctx context.Context, commands []shard.Command) []raft.Outcome {
	outcomes, err := h.submit(ctx, writeListMethod, commands)
	if err == nil && len(outcomes) < len(commands) {
		err = writeError(peercall.ErrMalformed)
	}
	if err != nil {
		return shard.FailAll(commands, err)
	}
	for i, o := range outcomes {
		if o.Err != nil {
			outcomes[i] = raft.Outcome{Err: writeError(o.Err)}
		}
	}
	return outcomes[:len(commands)]
}
