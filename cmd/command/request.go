package command

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// maxExtensions bounds a long request, in command timeouts.
const maxExtensions = 64

// anySize lifts gRPC's limit of 4 MiB per response, which a page of locks with metadata can exceed.
var anySize = grpc.MaxCallRecvMsgSize(math.MaxInt32)

// request sends a hedged request within the command timeout.
func (c *connection) request[T any](ctx context.Context, send func(context.Context) (T, error)) (T, error) {
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	// Hedge late: a page can be expensive, and duplicates would slow it down further.
	return hedged(ctx, func() time.Duration { return c.commandTimeout / 3 }, send)
}

// hedged repeats a request after each delay until ctx ends, and then returns the context's cause.
func hedged[T any](ctx context.Context, delay func() time.Duration, send func(context.Context) (T, error)) (T, error) {
	var unavailable atomic.Pointer[error]
	resp, err := hedge.Paced(ctx, nil, delay, func(ctx context.Context) (T, error) {
		resp, err := send(ctx)
		if status.Code(err) == codes.Unavailable || hedge.Overloaded(err) {
			unavailable.Store(&err)
		}
		return resp, err
	})
	if err == nil || ctx.Err() == nil {
		return resp, err
	}
	if last := unavailable.Load(); last != nil {
		return resp, fmt.Errorf("%w (last error: %w)", context.Cause(ctx), withoutCode(*last))
	}
	return resp, context.Cause(ctx)
}

// longRequest is request for work that grows with the store. After each timeout it continues if the cluster has
// responded to a quick probe, and an attempt is still running that began before that probe.
func (c *connection) longRequest[P, T any](ctx context.Context, probe func(context.Context) (P, error), send func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	var started, ended atomic.Int64
	working := func() bool {
		round, cancel := c.bounded(ctx)
		defer cancel()
		timing.Sleep(round, c.commandTimeout/3) // a quick request needs no probe
		earlier := started.Load()
		_, _ = hedged(round, func() time.Duration { return c.commandTimeout / 6 }, probe) // a refusal is a response too
		responded := round.Err() == nil
		<-round.Done()
		return responded && ended.Load() < earlier
	}
	watching.Go(func() {
		for range maxExtensions {
			if !working() {
				cancel(errNoAnswer)
				return
			}
		}
		cancel(fmt.Errorf("the cluster responds, but the request took more than %v; raise --command-timeout", maxExtensions*c.commandTimeout))
	})
	// Each duplicate repeats the work, so they become rare once the request has outlasted a timeout.
	began := time.Now()
	delay := func() time.Duration {
		if spent := time.Since(began); spent > c.commandTimeout {
			return 2 * spent
		}
		return c.commandTimeout / 3
	}
	return hedged(ctx, delay, func(ctx context.Context) (T, error) {
		started.Add(1)
		defer ended.Add(1)
		return send(ctx)
	})
}
