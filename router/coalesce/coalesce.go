// Package coalesce lets the small commands of concurrent callers share a call to another node. Each command keeps its
// own outcome, so a batch is only a transport.
//
// This package is not a public API.
package coalesce

import (
	"context"
	"sync"
	"sync/atomic"
)

const (
	// MaxCommands and maxBytes bound a batch. It is full at either.
	MaxCommands, maxBytes = 256, 64 << 10
	// MaxCommandBytes is the size above which a request should travel alone.
	MaxCommandBytes = 4 << 10
)

// Command is an element of a batch.
type Command interface {
	// Size returns the length of the encoded request.
	Size() int
}

// Sender sends the batches for one destination.
type Sender[C Command] interface {
	// Go runs fn on a new goroutine, unless the sender has stopped.
	Go(fn func(context.Context)) error
	// Gather returns when a batch should stop growing. Send always follows it. full is closed when the batch is full.
	Gather(ctx context.Context, full <-chan struct{})
	// Send sends a batch and gives each command its outcome. ctx ends if the callers have abandoned the batch.
	Send(ctx context.Context, commands []C)
}

// Batcher has the open batch of each destination. The zero value is ready, and is safe for concurrent use.
type Batcher[Destination comparable, C Command] struct {
	mu   sync.Mutex
	open map[Destination]*batch[C]
}

type batch[C Command] struct {
	callers

	// commands and bytes are protected by the batcher's mu until the batch is closed.
	commands []C
	bytes    int
	full     chan struct{}
}

// callers tracks who still waits for a batch.
type callers struct {
	// waiting counts the callers, plus one until the batch is sent. cancel is set before that.
	waiting atomic.Int64
	cancel  context.CancelFunc
	// abandoned is set if a caller has left without an outcome.
	abandoned atomic.Bool
}

// leave cancels the call once nobody waits for its remaining commands, so that the leader drops them.
func (c *callers) leave() {
	if c.waiting.Add(-1) == 0 && c.abandoned.Load() {
		c.cancel()
	}
}

// Joined are the batches that have a caller's commands.
type Joined []*callers

// Leave says that the caller has its outcomes or, if abandoned is set, no longer waits for them.
func (j Joined) Leave(abandoned bool) {
	for _, c := range j {
		if abandoned {
			c.abandoned.Store(true)
		}
		c.leave()
	}
}

// Add adds n commands to the destination's open batch, and to new ones that the sender sends. The caller must leave the
// result, also after an error. The error is that of Sender.Go; earlier commands may then have been sent.
func (b *Batcher[Destination, C]) Add(to Destination, sender Sender[C], n int, command func(i int) C) (joined Joined, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range n {
		open := b.open[to]
		if open == nil {
			var err error
			open, err = b.startLocked(to, sender, n-i)
			if err != nil {
				return joined, err
			}
		}
		if i == 0 || len(open.commands) == 0 {
			open.waiting.Add(1)
			joined = append(joined, &open.callers)
		}
		c := command(i)
		open.commands, open.bytes = append(open.commands, c), open.bytes+c.Size()
		if len(open.commands) >= MaxCommands || open.bytes >= maxBytes {
			delete(b.open, to)
			close(open.full)
		}
	}
	return joined, nil
}

// startLocked opens a batch with room for some commands.
func (b *Batcher[Destination, C]) startLocked(to Destination, sender Sender[C], room int) (*batch[C], error) {
	next := &batch[C]{commands: make([]C, 0, min(room, MaxCommands)), full: make(chan struct{})}
	next.waiting.Store(1)
	err := sender.Go(func(ctx context.Context) { b.send(ctx, to, sender, next) })
	if err != nil {
		return nil, err
	}
	if b.open == nil {
		b.open = make(map[Destination]*batch[C])
	}
	b.open[to] = next
	return next, nil
}

func (b *Batcher[Destination, C]) send(ctx context.Context, to Destination, sender Sender[C], next *batch[C]) {
	ctx, next.cancel = context.WithCancel(ctx)
	defer next.cancel()
	sender.Gather(ctx, next.full)
	b.mu.Lock()
	if b.open[to] == next {
		delete(b.open, to)
	}
	b.mu.Unlock()
	next.leave()
	sender.Send(ctx, next.commands)
}
