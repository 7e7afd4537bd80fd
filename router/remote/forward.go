package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"runtime"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/coalesce"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// forwarder lets small commands for one leader share a call. Each keeps its own ID, term and outcome.
type forwarder = coalesce.Batcher[forwardTarget, forwarded]

type forwardTarget struct {
	data *shard.Data
	node uint64
}

type forwarded struct {
	sent     shard.Sent
	expected *raft.Expected
	// index is the command's among the expected ones, and lone says that there is no other.
	index int
	lone  bool
}

// Size returns the length of the encoded request.
func (f forwarded) Size() int { return len(f.sent.Request) }

// Write puts a request through the leader's log. This node's replica reports the outcome.
func (l *remoteLeader) Write(ctx context.Context, g *shard.Precondition, kind shard.Kind, request proto.Message) (any, error) {
	if l.data.Batchable(request) && proto.Size(request) <= coalesce.MaxCommandBytes {
		if result, err := l.writeInBatch(ctx, g, kind, request); !errors.Is(err, raft.ErrWouldWait) {
			return result, err
		}
	}
	return l.data.Forward(ctx, l.forward, g, kind, request)
}

func (l *remoteLeader) writeInBatch(ctx context.Context, g *shard.Precondition, kind shard.Kind, request proto.Message) (any, error) {
	return shard.ForwardBy(request, func(payload []byte) (any, error) {
		o := l.WriteBatch(ctx, []shard.Sent{{Precondition: g, Kind: kind, Request: payload}}, nil)[0]
		return o.Result, o.Err
	})
}

// WriteBatch sends small commands together with those of other callers.
func (l *remoteLeader) WriteBatch(ctx context.Context, commands []shard.Sent, _ []proto.Message) []raft.Outcome {
	e, err := l.data.Replica().Expect(len(commands))
	if err != nil {
		return leader.FailAll(commands, err)
	}
	joined, err := l.forwarder.Add(forwardTarget{l.data, l.node}, (*forwardSender)(l), len(commands), func(i int) forwarded {
		s := commands[i]
		s.ID, s.Term = e.ID(i), e.Term
		return forwarded{s, e, i, len(commands) == 1}
	})
	defer func() { joined.Leave(ctx.Err() != nil) }()
	if err != nil {
		e.Forget()
		return leader.FailAll(commands, err)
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
	// This call may wait for a key lock, which would delay a caller's other commands.
	if c := &commands[0]; len(commands) == 1 && c.lone {
		c.expected.Sent(c.index, l.forward(ctx, c.sent))
		return
	}
	for i, err := range l.forwardMany(ctx, commands) {
		commands[i].expected.Sent(commands[i].index, err)
	}
}

// forwardMany returns what forward would return for each command.
func (l *remoteLeader) forwardMany(ctx context.Context, commands []forwarded) []error {
	errs := make([]error, len(commands))
	r, err := l.call(ctx, false, methodForwardMany, func(dst []byte) []byte {
		return appendCommands(dst, len(commands), func(i int) *shard.Sent { return &commands[i].sent })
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
		for i, err := range d.WriteForwardedBatch(ctx, commands) {
			if err != nil {
				dst = appendBytes(binary.AppendUvarint(dst, uint64(i)), failedAnswer(err))
			}
		}
		return dst, nil
	}
}

// appendCommands encodes a batch of n commands.
func appendCommands(dst []byte, n int, command func(i int) *shard.Sent) []byte {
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
func cutCommands(r *reader) []shard.Sent {
	count := r.count(1)
	if count > coalesce.MaxCommands {
		count, r.bad = 0, true
	}
	return list(r, count, func() shard.Sent {
		s, err := shard.CutSent(r.bytes())
		r.bad = r.bad || err != nil
		return s
	})
}
