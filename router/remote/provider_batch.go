package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
)

// WriteMany has the provider put several small requests through the log, and returns their outcomes.
func (h *remoteProvider) WriteMany(ctx context.Context, commands []shard.Sent) []raft.Outcome {
	r, err := h.call(ctx, false, methodWriteMany, func(dst []byte) []byte {
		return appendCommands(dst, len(commands), func(i int) *shard.Sent { return &commands[i] })
	})
	if err != nil {
		return leader.FailAll(commands, err)
	}
	outcomes := list(&r, len(commands), func() raft.Outcome { return outcomeOf(r.bytes()) })
	if r.done() != nil {
		return leader.FailAll(commands, openOutcome(errMalformed))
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

// writeMany is the provider's side of WriteMany. The response has, for each command, what methodWrite would return.
func (s *ProviderServer) writeMany(ctx context.Context, shardID uint64, r *reader) (body []byte, _ provider.Status, _ error) {
	commands := cutCommands(r)
	if err := r.done(); err != nil {
		return nil, s.providing.Status(shardID), err
	}
	outcomes, status, err := s.providing.WriteMany(ctx, shardID, commands)
	if err != nil {
		return nil, status, err
	}
	const perResult = 64
	body = append(make([]byte, 0, 1+perResult*len(outcomes)), codeOK)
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
	return body, status, nil
}
