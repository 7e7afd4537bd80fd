package client

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

var errUnavailable = status.Error(codes.Unavailable, "no leader")

func refusal(t *testing.T, retryAfter time.Duration) error {
	t.Helper()
	s, err := status.New(codes.ResourceExhausted, "busy").WithDetails(&errdetails.RetryInfo{RetryDelay: durationpb.New(retryAfter)})
	check(t, err)
	return s.Err()
}

func TestBackoffAndWaitForStreamShareDeadline(t *testing.T) {
	t.Parallel()
	for name, failure := range map[string]error{"failure": errUnavailable, "refusal": refusal(t, 2*time.Second)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t)
				f.failure.Store(&failure)
				go f.Acquire(t.Context(), "a")
				synctest.Wait()
				f.freeze() // neither the next stream nor a probe gets a response
				f.hangUp <- struct{}{}
				time.Sleep(maxQueuedPause - time.Millisecond)
				if f.unaryAcquires.Load() != 0 {
					t.Error("the retry did not wait for a stream")
				}
				time.Sleep(2 * time.Millisecond)
				if f.unaryAcquires.Load() == 0 {
					t.Errorf("no retry within %v of the failure", maxQueuedPause)
				}
			})
		})
	}
}

// The first attempt may be queued. It fails during the long backoff after the second one's refusal.
func TestFailureShortensBackoffOfRefusal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const failsAfter = 2 * time.Second
		f, began := newFake(t), time.Now()
		sl, err := f.reserve(&scope{s: f.Session, caller: t.Context()}, "a", false)
		check(t, err)
		defer sl.disown(false)
		_, err = enqueue(t.Context(), sl, failsAfter/2, func(context.Context, time.Time) (int, error) {
			switch time.Since(began) {
			case 0:
				time.Sleep(failsAfter)
				return 0, errUnavailable
			case failsAfter / 2:
				return 0, refusal(t, 20*time.Second)
			}
			return 0, nil
		}, func(_ context.Context, repeated bool) bool { return !repeated })
		check(t, err)
		if pause := time.Since(began) - failsAfter; pause != maxQueuedPause {
			t.Errorf("retried %v after the failure, want %v", pause, maxQueuedPause)
		}
	})
}

func TestRemovalKeepsDeadlineAfterSlowRefusal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		f.c.transport.Await(t.Context())
		f.failure.Store(new(refusal(t, 20*time.Second)))
		f.onCall.Store(new(func(*latchkeyv1.Call) { time.Sleep(time.Second / 2) }))
		deadline := time.Now().Add(time.Second)
		f.unaryFrozen.Store(true)
		if err := f.c.removeBy(t.Context(), "a/ab", 7, deadline); !errors.Is(err, context.DeadlineExceeded) || time.Since(deadline) != 0 {
			t.Errorf("got %v, %v after the deadline", err, time.Since(deadline))
		}
	})
}
