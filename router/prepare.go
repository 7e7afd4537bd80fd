package router

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/commit"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// preparation is the Prepares of one attempt.
type preparation struct {
	*coordinated

	id commit.ID
	// lowest is the lowest attempt that this node has under way.
	lowest uint64

	mu sync.Mutex
	// missing are the leases that don't exist; protected by mu.
	missing map[int64]bool
}

// prepare has all participants hold the transaction's keys, and returns the leases that don't
// exist. After an error the keys are given back.
func (t *coordinated) prepare(ctx context.Context, id commit.ID, open uint64) (missing map[int64]bool, err error) {
	p := &preparation{coordinated: t, id: id, lowest: open, missing: make(map[int64]bool)}
	first := t.takeFirst()
	if first != nil {
		err = p.prepareFirst(ctx, first)
	}
	if err == nil {
		err = p.prepareRest(ctx, first)
	}
	if err != nil {
		t.giveUp(id, false)
	}
	return p.missing, err
}

// prepareFirst prepares a participant while nothing is held: that step is never overdue.
func (p *preparation) prepareFirst(ctx context.Context, d dataShard) error {
	if p.stepTimeout == firstStepTimeout {
		return p.prepareOne(ctx, p.participant(d), true)
	}
	// A step was overdue. If it is this node's replica that lags, no keys are to be held while it catches up.
	err := p.r.confirm(ctx, d)
	began := time.Now()
	if err == nil {
		err = p.prepareOne(ctx, p.participant(d), true)
	}
	if errors.Is(err, raft.ErrTimeout) {
		p.first = d
		return errAgain
	}
	p.allowFor(time.Since(began))
	return err
}

// prepareRest prepares the participants but first that need it, side by side. The first that fails ends the calls of the others.
func (p *preparation) prepareRest(ctx context.Context, first dataShard) error {
	steps, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for i := range p.participants {
		at := &p.participants[i]
		if at.d == first || at.d == p.home && p.unprepared {
			continue
		}
		wg.Go(func() {
			step, done := context.WithCancel(steps)
			defer done()
			d := at.d
			stop := p.whenOverdue(step, d, func() { cancel(prepareError{d, errOverdue}) })
			defer stop()
			if err := p.prepareOne(step, at, false); err != nil {
				cancel(prepareError{d, err})
			}
		})
	}
	wg.Wait()
	var failed prepareError
	if err := context.Cause(steps); !errors.As(err, &failed) {
		return err
	}
	switch {
	case errors.Is(failed.err, errOverdue), errors.Is(failed.err, raft.ErrTimeout):
		p.allowFor(p.stepTimeout)
	case !errors.Is(failed.err, shard.ErrYounger):
		return failed.err
	}
	p.first = failed.at
	return errAgain
}

// prepareError says at which participant a Prepare has failed.
type prepareError struct {
	at  dataShard
	err error
}

// Error is that of the Prepare.
func (e prepareError) Error() string { return e.err.Error() }

// prepareOne prepares a participant. patient is shard.Step's.
func (p *preparation) prepareOne(ctx context.Context, at *participant, patient bool) error {
	step := &shard.Step{Patient: patient, Prepare: &commit.Prepare{
		ID: p.id, Age: p.age, Open: p.lowest, Home: p.home.ShardID(),
		Reads: keys.NewSet(at.reads...), Writes: keys.NewSet(at.writes...), Leases: at.leases, End: p.end,
	}}
	result, err := p.take(ctx, at.d, step, p.guard(at.leases...))
	switch {
	case errors.Is(err, shard.ErrAborted):
		return errAgain
	case err != nil:
		return err
	}
	prepared, ok := result.(commit.Prepared)
	if !ok {
		return fmt.Errorf("prepare: unexpected result type %T", result)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range prepared.Missing {
		p.missing[id] = true
	}
	return nil
}
