package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// attemptTime is about how long an attempt waits through a proxy before it is replaced. nginx takes a request
// without a response for 60 s as a failure of its node, and then avoids that node for 10 s.
const attemptTime = 40 * time.Second

var errReplaced = fmt.Errorf("a newer attempt waits instead: %w", hedge.ErrRetry)

// waiter has the unary attempts of a blocking acquire. Through a proxy, it replaces them periodically.
//
// keep_position preserves an entry for only a few seconds, and the next attempt may reach a frozen node. So the
// waiter cancels one round of attempts only after an attempt of the next round has written the entry.
type waiter struct {
	line

	round atomic.Pointer[round]

	// Only await and cancelAll use the remaining fields.

	// previous is the round that is being replaced, or nil. written is the entry's revision at its end.
	previous *round
	written  int64
}

// round is the attempts that a waiter starts between two replacements.
type round struct {
	replaced context.Context //nolint:containedctx // the round's lifetime
	cancel   context.CancelCauseFunc
	due      time.Time
}

func newWaiter(l line) *waiter {
	w := &waiter{line: l}
	w.startRound()
	return w
}

func (w *waiter) startRound() (previous *round) {
	ctx, cancel := context.WithCancelCause(context.Background())
	return w.round.Swap(&round{ctx, cancel, time.Now().Add(hedge.Jitter(w.s.c.attemptTime))})
}

// attempt calls send as part of the current round. It returns errReplaced if the round's end has cancelled it.
func (w *waiter) attempt(ctx context.Context, send func(context.Context) error) error {
	ctx, cancel := bounded(ctx, w.round.Load().replaced)
	defer cancel()
	err := send(ctx)
	if outcomeUnknown(err) && errors.Is(context.Cause(ctx), errReplaced) {
		return errReplaced
	}
	return err
}

// cancelAll cancels the attempts so far. It must not overlap with await.
func (w *waiter) cancelAll() {
	w.startRound().cancel(errReplaced)
	if w.previous != nil {
		w.previous.cancel(errReplaced)
		w.previous = nil
	}
}

// await returns when the request needs another attempt. Calls must not overlap.
func (w *waiter) await(ctx context.Context, repeated bool) {
	own, _ := w.s.c.get(ctx, w.key)
	// No attempt of a candidate rewrites or removes its entry.
	if own == nil || w.previous != nil && own.ModRevision == w.written && !w.election {
		// The attempt may be merely slow.
		w.s.c.conns.pacer.Turn(ctx, repeated)
		return
	}
	if w.previous != nil {
		w.previous.cancel(errReplaced)
		w.previous = nil
	}
	for r := w.round.Load(); ; r.due = time.Now().Add(w.s.c.attemptTime) {
		limited, cancel := context.WithDeadline(ctx, r.due)
		w.awaitDecision(limited, own)
		decided := limited.Err() == nil
		cancel()
		if decided || ctx.Err() != nil {
			return
		}
		if w.s.c.conns.proxied.Load() {
			break
		}
	}
	own, _ = w.s.c.get(ctx, w.key)
	if own != nil {
		w.previous, w.written = w.startRound(), own.ModRevision
	}
}
