// Package hedge repeats an idempotent request while earlier attempts are still in flight.
//
// A frozen node keeps its connections open and returns no error, so a client that only retries after
// errors waits forever. clientv3 sends each call to the next endpoint, so another attempt soon reaches
// a working node.
package hedge

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// Delay is how long an ordinary request waits for a response before its second attempt.
	Delay    = 250 * time.Millisecond
	maxDelay = 2 * time.Second
	// maxInFlight bounds the attempts of one request. A further attempt cancels the oldest.
	maxInFlight = 32
)

// Do starts attempts at growing intervals until one succeeds, one fails with an error that is not
// Transient, or ctx ends. It cancels the other attempts without waiting for them. It backs off
// if a server is Overloaded.
func Do[T any](ctx context.Context, attempt func(context.Context) (T, error)) (T, error) {
	return Within(ctx, Limits{}, attempt)
}

// Limits keep a client's hedges from amplifying an overload. Each may be nil.
type Limits struct {
	Budget  *Budget
	Latency *Latency
}

// Within is like Do, but each attempt after the first waits for the budget. Unless an attempt has failed, it also waits for
// the latency's Patience.
func Within[T any](ctx context.Context, l Limits, attempt func(context.Context) (T, error)) (T, error) {
	return run(ctx, pace{Limits: l, delay: Delay, limit: maxDelay, backoff: new(Backoff), patience: l.Latency.Patience}, attempt)
}

// Every is like Do with a constant interval and no backoff, for requests that must succeed before a deadline.
func Every[T any](ctx context.Context, interval time.Duration, attempt func(context.Context) (T, error)) (T, error) {
	return Paced(ctx, interval, func() time.Duration { return 0 }, attempt)
}

// Paced is like Every, but also waits for patience between two attempts unless one has failed.
func Paced[T any](ctx context.Context, interval time.Duration, patience func() time.Duration, attempt func(context.Context) (T, error)) (T, error) {
	return run(ctx, pace{delay: interval, limit: interval, patience: patience}, attempt)
}

// pace spaces the attempts of one request. backoff may be nil.
type pace struct {
	Limits

	delay, limit time.Duration
	backoff      *Backoff
	patience     func() time.Duration
}

type result[T any] struct {
	value T
	err   error
}

func run[T any](ctx context.Context, p pace, attempt func(context.Context) (T, error)) (zero T, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result[T])
	var inFlight []context.CancelFunc
	for ctx.Err() == nil {
		if len(inFlight) == maxInFlight {
			inFlight[0]()
			inFlight = inFlight[1:]
		}
		attemptCtx, stop := context.WithCancel(ctx)
		inFlight = append(inFlight, stop)
		go func() {
			began := time.Now()
			value, err := attempt(attemptCtx)
			if err == nil {
				p.Latency.Observe(began)
			}
			if attemptCtx.Err() != nil {
				return
			}
			select {
			case results <- result[T]{value, err}:
			case <-ctx.Done():
			}
		}()
		if r, done := await(ctx, &p, results); done {
			return r.value, r.err
		}
	}
	return zero, ctx.Err()
}

// await returns a definite result, or false when the next attempt is due or ctx has ended.
func await[T any](ctx context.Context, p *pace, results <-chan result[T]) (_ result[T], done bool) {
	retryAt, due := time.Now().Add(Jitter(p.delay)), time.After(Jitter(max(p.delay, p.patience())))
	p.delay = min(p.delay+p.delay/4, p.limit)
	var admitted <-chan struct{}
	for refused := false; ; {
		select {
		case r := <-results:
			if !Transient(r.err) {
				return r, true
			}
			if p.backoff != nil && Overloaded(r.err) && !refused {
				due, admitted, refused = time.After(p.backoff.After(r.err)), nil, true
			} else if !refused && admitted == nil {
				due = time.After(time.Until(retryAt))
			}
		case <-due:
			admitted = p.Budget.Admit(ctx)
		case <-admitted:
			return result[T]{}, false
		case <-ctx.Done():
			return result[T]{}, false
		}
	}
}

// Jitter returns a random duration within a quarter of d. Without it, callers that share a connection
// can fall into step with its round robin, and one of them reaches the same node every time.
func Jitter(d time.Duration) time.Duration { return d - d/4 + rand.N(d/2+1) }

// ErrRetry marks an error as Transient.
var ErrRetry = errors.New("hedge: another attempt may succeed")

// Transient reports whether another attempt may succeed. The outcome of a write that failed with such
// an error is unknown.
func Transient(err error) bool {
	if err == nil {
		return false
	}
	code := status.Code(err)
	if etcd, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = etcd.Code()
	}
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, ErrRetry) || Overloaded(err) || brokenByProxy(rpctypes.ErrorDesc(err))
}

// Overloaded reports whether a server has rejected a request because of its load or a quota's write rate.
// The code does not tell: etcd sends Unknown, and ResourceExhausted also stands for a full store.
func Overloaded(err error) bool {
	if err == nil {
		return false
	}
	text := rpctypes.ErrorDesc(err)
	return text == rpctypes.ErrTooManyRequests.Error() || strings.HasPrefix(text, "latchkey: too many requests") ||
		retryDelay(err) > 0
}

// brokenByProxy recognizes gRPC's errors for a request that a proxy has aborted. Their codes are Internal
// and Unknown, which servers also use for permanent errors.
func brokenByProxy(text string) bool {
	return strings.HasPrefix(text, "stream terminated by RST_STREAM") ||
		strings.HasPrefix(text, "server closed the stream without sending trailers") ||
		strings.HasPrefix(text, "unexpected HTTP status code received from server: 5")
}
