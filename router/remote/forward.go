package remote

import (
	"context"
	"runtime"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/coalesce"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// These methods forward the commands of a gateway that has a replica. That replica reports the results, so a response
// names only the commands that have not applied.
var (
	forwardMethod = declareForLeader(16, "Write", commandFields, peercall.Nothing,
		func(ctx context.Context, l leader.Leader, c shard.Command) (peercall.None, error) {
			return peercall.None{}, failureOf(l.Write(ctx, []shard.Command{c}, shard.MayWait)[0])
		})
	forwardListMethod = declareForLeader(71, "Write", commandsFields, failuresFields,
		func(ctx context.Context, l leader.Leader, commands []shard.Command) (failures []failure, _ error) {
			for i, o := range l.Write(ctx, commands, shard.NoWait) {
				if err := failureOf(o); err != nil {
					failures = append(failures, failure{i, err})
				}
			}
			return failures, nil
		})
)

// failure is the error of the command at an index.
type failure struct {
	index int
	err   error
}

func failuresFields(w *peercall.Wire, failures *[]failure) {
	w.Repeated(failures, func(w *peercall.Wire, f *failure) {
		w.Count(&f.index, coalesce.MaxCommands)
		w.Outcome(&f.err, func() {})
	})
}

// failureOf returns nil for a command that has applied, even if apply rejected it.
func failureOf(o raft.Outcome) error {
	if o.Applied {
		return nil
	}
	return o.Err
}

// forwards reports whether a method forwards commands. A provider does not pass those on: it would give each a new ID, and
// the gateway's replica would never report the outcome.
func forwards(number byte) bool {
	return number == forwardMethod.Number || number == forwardListMethod.Number
}

// Unhurried reports whether a response may be delayed, because no caller waits for it. The gateway learns the outcome
// of a successfully forwarded command from its own replica.
func Unhurried(request, response []byte) bool {
	return len(request) > 0 && forwards(request[0]) && peercall.Empty(response)
}

// forwarder lets small commands for one leader share a call. Each keeps its own ID, term and outcome.
type forwarder = coalesce.Batcher[forwardTarget, forwarded]

type forwardTarget struct {
	data *shard.Data
	node uint64
}

type forwarded struct {
	command  shard.Command
	expected *raft.Expected
	// index is the command's among the expected ones.
	index int
}

// Size returns the length of the encoded request.
func (f forwarded) Size() int { return len(f.command.Request) }

// Write puts commands through the leader's log. This node's replica reports the outcomes.
func (l *remoteLeader) Write(ctx context.Context, commands []shard.Command, mode shard.WaitMode) []raft.Outcome {
	if mode == shard.NoWait {
		return l.join(ctx, commands)
	}
	return shard.InOrder(commands, func(c shard.Command) raft.Outcome { return l.data.Forward(ctx, c, l.forward) })
}

// forward sends one command that may wait.
func (l *remoteLeader) forward(ctx context.Context, c shard.Command) error {
	_, err := l.submit(ctx, forwardMethod, c)
	return err
}

// join sends commands together with those of other callers.
func (l *remoteLeader) join(ctx context.Context, commands []shard.Command) []raft.Outcome {
	e, err := l.data.Replica().Expect(len(commands))
	if err != nil {
		return shard.FailAll(commands, err)
	}
	joined, err := l.forwarder.Add(forwardTarget{l.data, l.node}, (*forwardSender)(l), len(commands), func(i int) forwarded {
		c := commands[i]
		c.ID = e.ID(i)
		c.Term = e.Term
		return forwarded{c, e, i}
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
func (s *forwardSender) Send(ctx context.Context, batch []forwarded) {
	l := (*remoteLeader)(s)
	l.data.Replica().Stall("aimed")
	commands := make([]shard.Command, len(batch))
	for i := range batch {
		commands[i] = batch[i].command
	}
	for i, err := range l.forwardList(ctx, commands) {
		batch[i].expected.Sent(batch[i].index, err)
	}
}

// forwardList sends commands that must not wait, and returns the error of each.
func (l *remoteLeader) forwardList(ctx context.Context, commands []shard.Command) []error {
	failures, err := l.submit(ctx, forwardListMethod, commands)
	if slices.ContainsFunc(failures, func(f failure) bool { return f.index >= len(commands) }) {
		err = writeError(peercall.ErrMalformed)
	}
	if err != nil {
		return slices.Repeat([]error{err}, len(commands))
	}
	errs := make([]error, len(commands))
	for _, f := range failures {
		errs[f.index] = writeError(f.err)
	}
	return errs
}
