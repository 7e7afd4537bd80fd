package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestCostOfAnUncontendedCycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		// About a third of the allocations are the fake server's or are shared by a batch.
		const runs, maxAllocations = 200, 35
		began := time.Now()
		cycle := func() { check(t, f.hold(t, "a").Release(t.Context())) }
		cycle()
		synctest.Wait()
		f.clockReads.Store(0)
		if n := testing.AllocsPerRun(runs-1, cycle); n > maxAllocations {
			t.Errorf("%v allocations, want at most %d", n, maxAllocations)
		}
		if n := f.clockReads.Load(); n != runs {
			t.Errorf("%d cycles read the clock %d times", runs, n)
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the cycles waited %v for timers", waited)
		}
	})
}

func TestLockOfASessionTakesTwoRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		f.unaryFrozen.Store(true) // a unary call would hang
		var calls atomic.Int64
		count := func(*latchkeyv1.Call) { calls.Add(1) }
		f.onCall.Store(&count)
		check(t, f.hold(t, "a").Release(t.Context()))
		synctest.Wait()
		if n := calls.Load(); n != 2 {
			t.Errorf("%d calls, want 2", n)
		}
	})
}

// An acquire ends with its context or its session, wherever it is blocked.
func TestBlockedAcquireEnds(t *testing.T) {
	errCaller := errors.New("the caller gave up")
	for _, stage := range []string{"opening", "slot", "first attempt", "hedge", "unary", "KV", "orphan"} {
		for _, want := range []error{errCaller, ErrClosed, ErrExpired} {
			t.Run(stage+"/"+want.Error(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newFake(t)
					ctx, cancel := context.WithCancelCause(t.Context())
					defer cancel(nil)
					result := f.blockAcquire(ctx, t, stage)
					latest := time.Now()
					switch {
					case errors.Is(want, ErrClosed):
						check(t, f.Close(t.Context()))
					case errors.Is(want, ErrExpired):
						f.suspend()
						latest = latest.Add(checkInterval)
					default:
						cancel(want)
					}
					if wantError(t, <-result, want); time.Now().After(latest) {
						t.Errorf("the acquire ended %v late", time.Since(latest))
					}
					if errors.Is(want, errCaller) && (stage != "slot" && stage != "opening") != f.sweeps("a") {
						t.Error("a sweeper must run if and only if the entry may exist")
					}
				})
			})
		}
	}
}

// blockAcquire starts an acquire of "a" that gets no further than a stage.
func (f *fake) blockAcquire(ctx context.Context, t *testing.T, stage string) <-chan error {
	t.Helper()
	switch stage {
	case "slot":
		f.hold(t, "a")
	case "first attempt", "hedge":
		f.c.transport.Await(ctx)
	case "unary":
		ctx = metadata.AppendToOutgoingContext(ctx, "tenant", "billing")
	case "KV":
		f.c.plain.Store(true)
	}
	if f.freeze(); stage == "orphan" {
		f.mu.Lock()
		f.slotLocked("a").sweepLocked()
		f.mu.Unlock()
	}
	result := make(chan error, 1)
	go func() { _, err := f.Acquire(ctx, "a"); result <- err }()
	if stage == "hedge" {
		time.Sleep(2 * hedge.Timeout)
	}
	synctest.Wait()
	return result
}

func TestNoGrantAfterSuspend(t *testing.T) {
	for _, when := range []string{"before", "before, with a busy slot", "in flight"} {
		t.Run(when, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t)
				if when == "before, with a busy slot" {
					f.hold(t, "a")
				}
				if synctest.Wait(); when == "in flight" {
					f.onCall.Store(new(func(*latchkeyv1.Call) { f.suspend() }))
				} else {
					f.suspend()
				}
				_, err := f.TryAcquire(t.Context(), "a")
				wantError(t, err, ErrExpired)
			})
		})
	}
}

func TestEndedAcquireSendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		f.c.transport.Await(t.Context())
		f.onCall.Store(new(func(c *latchkeyv1.Call) { t.Errorf("sent %v", c) }))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := f.Acquire(ctx, "a")
		wantError(t, err, context.Canceled)
		check(t, f.Close(t.Context()))
		_, err = f.Acquire(t.Context(), "a")
		wantError(t, err, ErrClosed)
		synctest.Wait()
	})
}

func TestCallsBecomeUnaryIfOnlyStreamsFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		f.c.transport.Await(t.Context())
		f.streamFrozen.Store(true)
		began := time.Now()
		check(t, f.hold(t, "a").Release(t.Context()))
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("the cycle took %v", took)
		}
		if !f.sweeps("a") {
			t.Error("no sweeper waits for the first attempt")
		}
	})
}

func TestLockServiceIsTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		check(t, f.Close(t.Context()))
		f.c.markPlain()
		time.Sleep(2 * plainTime)
		_, err := f.c.Acquire(t.Context(), "a") // the fake grants only through the service
		check(t, err)
	})
}
