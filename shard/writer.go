package shard

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Writer takes the writes of a data shard: its leader, or a way to reach that.
type Writer interface {
	// Write replicates independent commands, and returns the outcome of each. Data.Write describes the outcomes.
	Write(ctx context.Context, commands []Command, mode WaitMode) []raft.Outcome
}

// WaitMode says whether a command may wait for something that only it needs, such as a key lock or another shard.
type WaitMode bool

const (
	// MayWait takes the commands one after the other, and lets each wait.
	MayWait WaitMode = true
	// NoWait queues the commands together. One that would wait, and so delay the outcomes of the others, has no effect
	// and gets raft.ErrWouldWait. Only the requests that Data.Batchable accepts can succeed.
	NoWait WaitMode = false
)

// WriteOne replicates one request, which may wait, and returns its response. g is the authorization precondition, or nil.
func WriteOne(ctx context.Context, to Writer, g *Precondition, kind Kind, request proto.Message) (any, error) {
	c, err := NewCommand(g, kind, request)
	if err != nil {
		return nil, err
	}
	o := to.Write(ctx, []Command{c}, MayWait)[0]
	return o.Result, o.Err
}

// WriteStep replicates a transaction step, and returns a commit.Prepared or a commit.Outcome. Errors are those of
// Data.Write, ErrAborted and ErrYounger. A failed Prepare may still lock its keys, unless the error is
// raft.ErrNotApplied, raft.ErrNotLeader, ErrYounger or a rejection by apply.
//
// The caller must never change s again, because a forwarded step can be encoded after WriteStep has returned.
func WriteStep(ctx context.Context, to Writer, g *Precondition, s *Step) (any, error) {
	o := to.Write(ctx, []Command{{Precondition: g, Kind: s.kind(), Step: s}}, MayWait)[0]
	return o.Result, o.Err
}

// InOrder implements MayWait: it calls write for each command, and returns the outcomes.
func InOrder(commands []Command, write func(Command) raft.Outcome) []raft.Outcome {
	outcomes := make([]raft.Outcome, len(commands))
	for i, c := range commands {
		outcomes[i] = write(c)
	}
	return outcomes
}

// FailAll returns the outcomes of commands that all have the same error.
func FailAll(commands []Command, err error) []raft.Outcome {
	return slices.Repeat([]raft.Outcome{{Err: err}}, len(commands))
}
