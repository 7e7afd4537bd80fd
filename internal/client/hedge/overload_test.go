package hedge

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
)

func TestRefusedAttemptsInTenSeconds(t *testing.T) {
	tooMany := status.Error(codes.Unknown, "etcdserver: too many requests")
	quota := status.New(codes.ResourceExhausted, "latchkey: quota exceeded")
	rate, err := quota.WithDetails(&errdetails.RetryInfo{RetryDelay: durationpb.New(6 * time.Second)})
	if err != nil {
		t.Fatal(err)
	}
	type attempt = func(context.Context) (int, error)
	renew := func(ctx context.Context, a attempt) (int, error) { return Every(ctx, 200*time.Millisecond, a) }
	for name, c := range map[string]struct {
		send        func(context.Context, attempt) (int, error)
		err         error
		least, most int32
	}{
		"overload": {Do[int], tooMany, 7, 9}, "write rate": {Do[int], rate.Err(), 2, 2},
		"full quota": {Do[int], quota.Err(), 1, 1}, "renewal": {renew, tooMany, 40, 67},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			var attempts atomic.Int32
			_, _ = c.send(ctx, func(context.Context) (int, error) { attempts.Add(1); return 0, c.err })
			if n := attempts.Load(); n < c.least || n > c.most {
				t.Errorf("%s: %d attempts, want %d to %d", name, n, c.least, c.most)
			}
		})
	}
}

func TestBudget(t *testing.T) {
	const requests = 1000
	for name, c := range map[string]struct {
		failsOver   bool
		after       time.Duration
		least, most int32
	}{
		"a slow cluster gets few hedges": {false, 2 * time.Second, budgetSlots, 8 * budgetSlots},
		"no request starves":             {false, 3500 * time.Millisecond, requests, requests + 14*budgetSlots},
		"a failover is not delayed":      {true, 2 * Delay, requests, requests},
	} {
		synctest.Test(t, func(t *testing.T) {
			var hedges atomic.Int32
			b := Limits{Budget: NewBudget()}
			for range requests {
				go func() {
					var repeated atomic.Bool
					_, _ = Within(t.Context(), b, func(ctx context.Context) (int, error) {
						if repeated.Swap(true) {
							if hedges.Add(1); c.failsOver {
								return 0, nil
							}
						}
						<-ctx.Done()
						return 0, ctx.Err()
					})
				}()
			}
			time.Sleep(c.after)
			if n := hedges.Load(); n < c.least || n > c.most {
				t.Errorf("%s: %d hedges, want %d to %d", name, n, c.least, c.most)
			}
		})
	}
}
