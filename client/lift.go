package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

const (
	// maxLifts is the number of pending lifts at which a client stops asking for minimums.
	maxLifts = 10_000
	// maxLiftsPerCall is the server's limit.
	maxLiftsPerCall = 64
	// liftPause is the delay after an attempt that has failed, for example because of an outdated password.
	liftPause = 3 * time.Second
)

var errTooManyLifts = fmt.Errorf("%w: the minimum holds of %d failed acquires have yet to be lifted", ErrUnavailable, maxLifts)

// lift closes an ended session, and has the server delete the hold keys that no caller has received. It outlasts
// an outage of any length, as those keys do. See docs/design/clients.md#minimum-hold.
type lift struct {
	s     *Session
	slots []*slot
	// persisting starts the retries in the background.
	persisting sync.Once
	// finished is set when the lift has succeeded or was given up.
	finished atomic.Bool
}

// lifts are the pending lifts of a client.
type lifts struct {
	count atomic.Int64

	mu sync.Mutex
	// byName has the lifts of each lock. Protected by mu.
	byName map[string][]*lift
}

// liftLocked ends the session's grants of minimums, and returns its lift, or nil if it needs none.
func (s *Session) liftLocked() *lift {
	s.closing = true
	if s.lift != nil {
		return s.lift
	}
	var unsettled []*slot
	for _, sl := range s.slots {
		if sl.wantedMinimum.Load() && (sl.grant == nil || sl.undelivered(sl.grant.token)) {
			unsettled = append(unsettled, sl)
		}
	}
	if len(unsettled) > 0 {
		s.lift = &lift{s: s, slots: unsettled}
		s.c.lifts.add(s.lift)
	}
	return s.lift
}

// attempt retries transient errors until ctx ends. Attempts are idempotent, and may overlap.
func (l *lift) attempt(ctx context.Context) error {
	if l.finished.Load() {
		return nil
	}
	err := each(slices.Collect(slices.Chunk(l.slots, maxLiftsPerCall)), func(slots []*slot) error { return l.s.closeLifting(ctx, slots) })
	if err == nil {
		l.finish()
		return nil
	}
	names := make([]string, len(l.slots))
	for i, sl := range l.slots {
		names[i] = sl.name
	}
	return fmt.Errorf("client: lift the minimum hold of a failed acquire of %q: %w", names, cmp.Or(context.Cause(ctx), err))
}

// persist repeats a failed attempt until one succeeds. After the client is closed, it lasts as long as a release would.
func (l *lift) persist(ctx context.Context, err error) {
	c := l.s.c
	ctx, cancel := bounded(ctx, c.conns.alive)
	defer cancel()
	stop := context.AfterFunc(c.open, func() {
		timing.Sleep(ctx, time.Until(l.s.cleanupDeadline()))
		cancel()
	})
	defer stop()
	for err != nil && sleep(ctx, liftPause) == nil {
		err = l.attempt(ctx)
	}
	if !l.finished.Load() {
		c.etcd.GetLogger().Sugar().Warnw("a lock may stay unavailable although no work ran; force-release it to free it", "error", err)
		l.finish()
	}
}

func (l *lift) finish() {
	if !l.finished.Swap(true) {
		l.s.c.lifts.remove(l)
		l.s.c.forget(l.s)
	}
}

// closeLifting closes the session, and ends the minimums of the slots' undelivered tokens.
func (s *Session) closeLifting(ctx context.Context, slots []*slot) error {
	r := &latchkeyv1.CloseSessionRequest{SessionId: int64(s.id)}
	for _, sl := range slots {
		r.Lift = append(r.Lift, &latchkeyv1.Lift{LockKey: sl.name, AfterToken: sl.delivered.Load()})
	}
	locks := latchkeyv1.NewLocksClient(&request{c: s.c})
	_, err := hedge.Do(ctx, &s.c.conns.pacer, func(ctx context.Context) (*latchkeyv1.CloseSessionResponse, error) {
		resp, err := locks.CloseSession(ctx, r)
		return resp, s.c.conns.retryForeign(err)
	})
	return err
}

func (ls *lifts) add(l *lift) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.byName == nil {
		ls.byName = make(map[string][]*lift)
	}
	for _, sl := range l.slots {
		ls.byName[sl.name] = append(ls.byName[sl.name], l)
	}
	ls.count.Add(1)
}

func (ls *lifts) remove(l *lift) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, sl := range l.slots {
		ls.byName[sl.name] = slices.DeleteFunc(ls.byName[sl.name], func(other *lift) bool { return other == l })
		if len(ls.byName[sl.name]) == 0 {
			delete(ls.byName, sl.name)
		}
	}
	ls.count.Add(-1)
}

// complete finishes the pending lifts of a lock, so that an acquire does not take the client's own hold key for a rival.
func (ls *lifts) complete(sc *scope, name string) error {
	if ls.count.Load() == 0 {
		return nil
	}
	ls.mu.Lock()
	pending := slices.Clone(ls.byName[name])
	ls.mu.Unlock()
	for _, l := range pending {
		if err := l.attempt(sc.context()); err != nil {
			return err
		}
	}
	return nil
}
