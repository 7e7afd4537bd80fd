package remote

import (
	"context"
	"encoding/binary"
	"runtime"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/coalesce"
	"github.com/latchkey-db/latchkey/shard"
)

// forwarder lets small commands for one leader share a call. Each keeps its own ID, term and outcome.
type forwarder = coalesce.Batcher[forwardTarget, forwarded]

type forwardTarget struct {
	data *shard.Data
	node uint64
}

type forwarded struct {
	sent     shard.Command
	expected *raft.Expected
	// index is the command's among the expected ones.
	index int
}

// Size returns the length of the encoded request.
func (f forwarded) Size() int { return len(f.sent.Request) }

// Write puts commands through the leader's log. This node's replica reports the outcomes.
func (l *remoteLeader) Write(ctx context.Context, commands []shard.Command, mode shard.WaitMode) []raft.Outcome {
	if mode == shard.NoWait {
		return l.join(ctx, commands)
	}
	return shard.InOrder(commands, func(c shard.Command) raft.Outcome { return l.data.Forward(ctx, c, l.forward) })
}

// join sends commands together with those of other callers.
func (l *remoteLeader) join(ctx context.Context, commands []shard.Command) []raft.Outcome {
	e, err := l.data.Replica().Expect(len(commands))
	if err != nil {
		return shard.FailAll(commands, err)
	}
	joined, err := l.forwarder.Add(forwardTarget{l.data, l.node}, (*forwardSender)(l), len(commands), func(i int) forwarded {
		s := commands[i]
		s.ID, s.Term = e.ID(i), e.Term
		return forwarded{s, e, i}
	})
	defer func() { joined.Leave(ctx.Err() != nil) }()
	if err != nil {
		e.Forget()
		return shard.FailAll(commands, err)
	}
	return e.Await(ctx)
}

// forwardSender sends the batches for a leader.
type forwardSender remoteLeader

// Go runs fn for as long as this node's replica runs. Its error, raft.ErrStopped, leaves a command's outcome unknown.
func (s *forwardSender) Go(fn func(context.Context)) error { return s.data.Replica().Go(fn) }

// Gather gives the goroutines that are ready to run a chance to join the batch.
func (s *forwardSender) Gather(context.Context, <-chan struct{}) {
	runtime.Gosched()
	s.data.Replica().Stall("joining")
}

// Send forwards a batch.
func (s *forwardSender) Send(ctx context.Context, commands []forwarded) {
	l := (*remoteLeader)(s)
	l.data.Replica().Stall("aimed")
	for i, err := range l.forwardMany(ctx, commands) {
		commands[i].expected.Sent(commands[i].index, err)
	}
}

// forwardMany returns what forward would return for each command.
func (l *remoteLeader) forwardMany(ctx context.Context, commands []forwarded) []error {
	errs := make([]error, len(commands))
	r, err := l.call(ctx, false, methodForwardMany, func(dst []byte) []byte {
		return appendCommands(dst, len(commands), func(i int) *shard.Command { return &commands[i].sent })
	})
	for err == nil && len(r.rest) > 0 {
		if i, answer := r.uvarint(), r.bytes(); r.bad || i >= uint64(len(errs)) {
			err = openOutcome(errMalformed)
		} else {
			_, errs[i] = openAnswer(answer, false)
		}
	}
	if err != nil {
		for i := range errs {
			errs[i] = err
		}
	}
	return errs
}

// serveForwardMany is the leader's side of forwardMany. The response lists the index and the error of each failed command.
func serveForwardMany(d *shard.Data, r *reader) action {
	commands := cutCommands(r)
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		for i, o := range d.Write(ctx, commands, shard.NoWait) {
			if err := failureOf(o); err != nil {
				dst = appendBytes(binary.AppendUvarint(dst, uint64(i)), failedAnswer(err))
			}
		}
		return dst, nil
	}
}

// failureOf returns nil for a forwarded command that has applied, even if apply rejected it: the gateway takes the result from
// its own replica.
func failureOf(o raft.Outcome) error {
	if o.Applied {
		return nil
	}
	return o.Err
}

// appendCommands encodes a batch of n commands.
func appendCommands(dst []byte, n int, command func(i int) *shard.Command) []byte {
	const perCommand = 32 // its length, ID, term and kind
	size := 0
	for i := range n {
		size += len(command(i).Request) + perCommand
	}
	dst = binary.AppendUvarint(slices.Grow(dst, size), uint64(n))
	var one []byte
	for i := range n {
		one = command(i).Append(one[:0])
		dst = appendBytes(dst, one)
	}
	return dst
}

// cutCommands reads what appendCommands wrote.
func cutCommands(r *reader) []shard.Command {
	count := r.count(1)
	if count > coalesce.MaxCommands {
		count, r.bad = 0, true
	}
	return list(r, count, func() shard.Command {
		s, err := shard.CutCommand(r.bytes())
		r.bad = r.bad || err != nil
		return s
	})
}
