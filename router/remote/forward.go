package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// Small commands for one leader share a call. Each keeps its own ID, term and outcome, so a batch is only a transport.
const (
	// A batch is closed at either bound.
	maxForwardCommands, maxForwardBytes = 256, 64 << 10
	// maxBatchedBytes is the size above which a request travels alone.
	maxBatchedBytes = 4 << 10
)

// forwarder has the batches that still take commands. The zero value is ready.
type forwarder struct {
	mu   sync.Mutex
	open map[forwardTarget]*forwardBatch
}

type forwardTarget struct {
	data *shard.Data
	node uint64
}

type forwardBatch struct {
	// commands and bytes are protected by the forwarder's mu until the batch is closed.
	commands []forwarded
	bytes    int
	// users counts the callers that wait, plus one while the batch is open. cancel is set before it is closed.
	users  atomic.Int64
	cancel context.CancelFunc
	// abandoned is set if a caller has left without an outcome.
	abandoned atomic.Bool
}

type forwarded struct {
	sent     shard.Sent
	expected *raft.Expected
	// index is the command's among the expected ones, and lone says that there is no other.
	index int
	lone  bool
}

// Write puts a request through the leader's log. This node's replica reports the outcome.
func (l *remoteLeader) Write(ctx context.Context, g *shard.Precondition, kind shard.Kind, request proto.Message) (any, error) {
	if l.data.Batchable(request) && proto.Size(request) <= maxBatchedBytes {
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
		return slices.Repeat([]raft.Outcome{{Err: err}}, len(commands))
	}
	joined, err := l.enqueue(commands, e)
	var outcomes []raft.Outcome
	if err == nil {
		outcomes = e.Await(ctx)
	} else {
		e.Forget()
		outcomes = slices.Repeat([]raft.Outcome{{Err: err}}, len(commands))
	}
	for _, b := range joined {
		if ctx.Err() != nil {
			b.abandoned.Store(true)
		}
		b.leave()
	}
	return outcomes
}

// leave cancels the call once nobody waits for its remaining commands, so that the leader drops them.
func (b *forwardBatch) leave() {
	if b.users.Add(-1) == 0 && b.abandoned.Load() {
		b.cancel()
	}
}

// enqueue adds commands to the open batch and to new ones. The caller must leave those batches. The only error is
// raft.ErrStopped, which leaves the outcomes unknown.
func (l *remoteLeader) enqueue(commands []shard.Sent, e *raft.Expected) (joined []*forwardBatch, _ error) {
	f, target := l.forwarder, forwardTarget{l.data, l.node}
	f.mu.Lock()
	defer f.mu.Unlock()
	b := f.open[target]
	for i, s := range commands {
		if b == nil || len(b.commands) >= maxForwardCommands || b.bytes >= maxForwardBytes {
			next := &forwardBatch{commands: make([]forwarded, 0, len(commands)-i)}
			next.users.Store(1)
			if err := l.data.Replica().Go(func(ctx context.Context) { l.sendBatch(ctx, next) }); err != nil {
				return joined, err
			}
			if f.open == nil {
				f.open = make(map[forwardTarget]*forwardBatch)
			}
			b, f.open[target] = next, next
		}
		if i == 0 || len(b.commands) == 0 {
			b.users.Add(1)
			joined = append(joined, b)
		}
		s.ID, s.Term = e.ID(i), e.Term
		b.commands, b.bytes = append(b.commands, forwarded{s, e, i, len(commands) == 1}), b.bytes+len(s.Request)
	}
	return joined, nil
}

// sendBatch sends a batch after the goroutines that are ready to run have had a chance to join it.
func (l *remoteLeader) sendBatch(ctx context.Context, b *forwardBatch) {
	ctx, b.cancel = context.WithCancel(ctx)
	defer b.cancel()
	runtime.Gosched()
	l.data.Replica().Stall("joining")
	f, target := l.forwarder, forwardTarget{l.data, l.node}
	f.mu.Lock()
	if f.open[target] == b {
		delete(f.open, target)
	}
	f.mu.Unlock()
	b.leave()
	l.data.Replica().Stall("aimed")
	// This call may wait for a key lock, which would delay a caller's other commands.
	if c := &b.commands[0]; len(b.commands) == 1 && c.lone {
		c.expected.Sent(c.index, l.forward(ctx, c.sent))
		return
	}
	for i, err := range l.forwardMany(ctx, b) {
		b.commands[i].expected.Sent(b.commands[i].index, err)
	}
}

// forwardMany returns what forward would return for each command.
func (l *remoteLeader) forwardMany(ctx context.Context, b *forwardBatch) []error {
	const perCommand = 32 // its length, ID, term and kind
	request := append(make([]byte, 0, b.bytes+perCommand*len(b.commands)), methodForwardMany)
	request = binary.AppendUvarint(binary.AppendUvarint(request, l.shardID), uint64(len(b.commands)))
	var one []byte
	for i := range b.commands {
		one = b.commands[i].sent.Append(one[:0])
		request = appendBytes(request, one)
	}
	errs := make([]error, len(b.commands))
	r, err := l.roundTrip(ctx, false, request)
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
	count := r.count(1)
	if count > maxForwardCommands {
		count, r.bad = 0, true
	}
	commands := list(r, count, func() shard.Sent {
		s, err := shard.CutSent(r.bytes())
		r.bad = r.bad || err != nil
		return s
	})
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		for i, err := range d.WriteForwardedBatch(ctx, commands) {
			if err != nil {
				dst = appendBytes(binary.AppendUvarint(dst, uint64(i)), failedAnswer(err))
			}
		}
		return dst, nil
	}
}
