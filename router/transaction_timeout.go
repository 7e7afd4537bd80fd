package router

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// A transaction does not wait for long with keys in hand, whatever it waits for: a leader, a message that was lost, another
// transaction, a lease, this node's own replica. When a step is overdue it gives the keys back, and its next attempt
// waits at that shard before it holds any. Once a decision was sent the home has to abort first: it alone knows the outcome.

const (
	// firstStepTimeout is how long a step may take at a shard that answers at once.
	firstStepTimeout = time.Second
	// maxLeaderless is for how long a decision waits for the home to have a leader.
	maxLeaderless = 500 * time.Millisecond
)

// errStepTimeout ends the context of a step that is given up.
var errStepTimeout = errors.New("transaction step timed out")

// onStepTimeout calls fn, on a goroutine of its own, if a step at d that begins now is overdue before stop is called or
// ctx ends. Where the shard's leader is slow to answer, the step has more time by three such answers.
func (t *coordinator) onStepTimeout(ctx context.Context, d dataShard, fn func()) (stop func() bool) {
	return time.AfterFunc(t.stepTimeout, func() {
		if timing.Sleep(ctx, 2*t.r.barrierLatency(ctx, d)) && ctx.Err() == nil {
			fn()
		}
	}).Stop
}

// extendStepTimeout gives the steps to come twice the time that one has taken, up to that of a call, so that a transaction whose
// steps are slow ends, too.
func (t *coordinator) extendStepTimeout(took time.Duration) {
	t.stepTimeout = max(t.stepTimeout, min(2*took, t.r.timeout))
}

// barrierLatency has the leader of d prove that it leads, and returns how long that took: a way there and back, and
// one to its followers. It returns 0 if there is no leader, or none that does so in the time that two answers may take.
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

// takeFirst returns the participant that this attempt prepares before the others, nil if all go side by
// side: one without a leader, or else the one at which the attempt before gave up. That one is prepared
// also if it is the home.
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

// awaitPrimaryLeader waits until this node knows a leader of the home, to send the decision to. It returns false
// where that takes too long for the keys that are held, or ctx ends.
func (t *coordinator) awaitPrimaryLeader(ctx context.Context) bool {
	if t.primary.led() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, maxLeaderless)
	defer cancel()
	return t.primary.AwaitLeader(ctx) == nil
}
