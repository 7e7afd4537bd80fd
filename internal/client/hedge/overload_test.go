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
	renew := func(ctx context.Context, a attempt) (int, error) {
		return Paced(ctx, new(Pacer), func() time.Duration { return time.Second }, a)
	}
	do := func(ctx context.Context, a attempt) (int, error) { return Do(ctx, new(Pacer), a) }
	for name, c := range map[string]struct {
		send        func(context.Context, attempt) (int, error)
		err         error
		least, most int32
	}{
		"overload": {do, tooMany, 7, 9}, "write rate": {do, rate.Err(), 2, 2},
		"full quota": {do, quota.Err(), 1, 1}, "renewal": {renew, rate.Err(), 8, 14}, "outage": {do, ErrRetry, 11, 17},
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
