package remote

import (
	"context"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// writeTogether has the provider put several small requests through the log, and returns their outcomes.
func (h *remoteProvider) writeTogether(ctx context.Context, commands []shard.Command) []raft.Outcome {
	r, err := h.call(ctx, false, methodWriteMany, func(dst []byte) []byte {
		return appendCommands(dst, len(commands), func(i int) *shard.Command { return &commands[i] })
	})
	if err != nil {
		return shard.FailAll(commands, err)
	}
	outcomes := list(&r, len(commands), func() raft.Outcome { return outcomeOf(r.bytes()) })
	if r.done() != nil {
		return shard.FailAll(commands, openOutcome(errMalformed))
	}
	return outcomes
}

// outcomeOf decodes the response to one write of a batch.
func outcomeOf(answer []byte) raft.Outcome {
	r, err := openAnswer(answer, false)
	if err != nil {
		return raft.Outcome{Err: err}
	}
	result, err := cutWriteResult(&r)
	if err != nil {
		return raft.Outcome{Err: openOutcome(err)}
	}
	return raft.Outcome{Result: result}
}

// serveWriteMany is the provider's side of writeTogether. The response has, for each command, what methodWrite would return.
func serveWriteMany(l leader.Leader, r *reader) action {
	commands := cutCommands(r)
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		return appendOutcomes(dst, l.Write(ctx, commands, shard.NoWait)), nil
	}
}

func appendOutcomes(body []byte, outcomes []raft.Outcome) []byte {
	const perResult = 64
	body = slices.Grow(body, perResult*len(outcomes))
	var one []byte
	for _, o := range outcomes {
		err := o.Err
		if err == nil {
			one, err = appendWriteResult(append(one[:0], codeOK), o.Result)
		}
		if err != nil {
			one = failedAnswer(err)
		}
		body = appendBytes(body, one)
	}
	return body
}
