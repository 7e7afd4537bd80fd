package router

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// A transaction must not hold key locks for long while it waits for a leader, a lost message, another transaction, a
// lease or a lagging local replica. If a step times out, the coordinator releases the locks, and its next attempt
// starts at the slow shard. After a decision was sent, the primary must abort first, because only it knows the outcome.

const (
	// firstStepTimeout is the initial timeout of a Prepare or a decision, before the shard's latency is added.
	firstStepTimeout = time.Second
	// maxLeaderless is how long a decision waits for the primary to have a leader.
	maxLeaderless = 500 * time.Millisecond
)

// errStepTimeout is the context cause of a step that has timed out.
var errStepTimeout = errors.New("transaction step timed out")

// onStepTimeout calls fn on a new goroutine if a step that starts now at d times out before stop is called or ctx ends.
// The timeout is t.stepTimeout plus three times the shard's read barrier latency.
func (t *coordinator) onStepTimeout(ctx context.Context, d dataShard, fn func()) (stop func() bool) {
	return time.AfterFunc(t.stepTimeout, func() {
		if timing.Sleep(ctx, 2*t.r.barrierLatency(ctx, d)) && ctx.Err() == nil {
			fn()
		}
	}).Stop
}

// extendStepTimeout raises the step timeout to twice took, at most to the request timeout, so that a transaction with
// slow steps eventually completes.
func (t *coordinator) extendStepTimeout(took time.Duration) {
	t.stepTimeout = max(t.stepTimeout, min(2*took, t.r.timeout))
}

// barrierLatency times a read barrier of d: one round trip to the leader and one to its followers. It returns 0 if no
// leader is known, or if the barrier does not pass within twice the shard's AnswerTimeout.
func (r *Router) barrierLatency(ctx context.Context, d dataShard) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, 2*d.AnswerTimeout())
	defer cancel()
	l, over, ok := d.knownLeader()
	if !ok {
		return 0
	}
	stop := context.AfterFunc(over, cancel)
	defer stop()
	began := time.Now()
	if _, err := l.Confirm(ctx); err != nil {
		return 0
	}
	return time.Since(began)
}

// takeFirst returns the participant to prepare before the others: one without a leader, or else the one at which the
// previous attempt failed, or else nil. That participant is prepared even if it is a primary with only blind puts.
func (t *coordinator) takeFirst() (first dataShard) {
	first, t.first = t.first, nil
	for _, p := range t.participants {
		if !p.d.led() {
			first = p.d
			break
		}
	}
	t.unprepared = t.unprepared && first != t.primary
	return first
}

// awaitPrimaryLeader reports whether this node knows the primary's leader, waiting at most maxLeaderless for it.
func (t *coordinator) awaitPrimaryLeader(ctx context.Context) bool {
	if t.primary.led() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, maxLeaderless)
	defer cancel()
	return t.primary.AwaitLeader(ctx) == nil
}
