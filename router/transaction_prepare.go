package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// preparation is the prepare phase of one attempt.
type preparation struct {
	*coordinator

	id commit.ID
	// lowWater is the counter of this node's oldest open attempt.
	lowWater uint64

	mu sync.Mutex
	// missing are the leases that don't exist; protected by mu.
	missing map[int64]bool
}

// prepare locks the transaction's keys on the participants, and returns the leases that don't exist. After an error it
// releases the key locks in the background.
func (t *coordinator) prepare(ctx context.Context, id commit.ID, lowWater uint64) (missing map[int64]bool, err error) {
	p := &preparation{coordinator: t, id: id, lowWater: lowWater, missing: make(map[int64]bool)}
	first := t.takeFirst()
	if first != nil {
		err = p.prepareFirst(ctx, first)
	}
	if err == nil {
		err = p.prepareRest(ctx, first)
	}
	if err != nil {
		t.abortInBackground(id, false)
	}
	return p.missing, err
}

// prepareFirst prepares a participant while the attempt holds no key locks, so it needs no step timeout.
func (p *preparation) prepareFirst(ctx context.Context, d dataShard) error {
	if p.stepTimeout == firstStepTimeout {
		return p.prepareOne(ctx, p.participant(d), true)
	}
	// An earlier step timed out. If the local replica lags, let it catch up before locking any keys.
	err := p.r.confirm(ctx, d)
	began := time.Now()
	if err == nil {
		err = p.prepareOne(ctx, p.participant(d), true)
	}
	if errors.Is(err, raft.ErrTimeout) {
		p.first = d
		return errRetryAttempt
	}
	p.extendStepTimeout(time.Since(began))
	return err
}

// prepareRest concurrently prepares all participants except first and an unprepared primary. One failure cancels the rest.
func (p *preparation) prepareRest(ctx context.Context, first dataShard) error {
	steps, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for i := range p.participants {
		at := &p.participants[i]
		if at.d == first || at.d == p.primary && p.unprepared {
			continue
		}
		wg.Go(func() {
			step, done := context.WithCancel(steps)
			defer done()
			d := at.d
			stop := p.onStepTimeout(step, d, func() { cancel(prepareError{d, errStepTimeout}) })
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
	case errors.Is(failed.err, errStepTimeout), errors.Is(failed.err, raft.ErrTimeout):
		p.extendStepTimeout(p.stepTimeout)
	case !errors.Is(failed.err, shard.ErrYounger):
		return failed.err
	}
	p.first = failed.at
	return errRetryAttempt
}

// prepareError says at which participant a Prepare has failed.
type prepareError struct {
	at  dataShard
	err error
}

// Error returns the text of the Prepare's error.
func (e prepareError) Error() string { return e.err.Error() }

// locks returns the keys to lock shared and exclusively. A span that is compared and then written needs only the exclusive lock.
func (p *participant) locks() (reads, writes keys.Set) {
	writes = keys.NewSet(p.writes...)
	return keys.NewSet(slices.DeleteFunc(slices.Clone(p.reads), writes.Covers)...), writes
}

// prepareOne prepares a participant. With alwaysWait, the Prepare waits even for older transactions, which cannot
// deadlock if the attempt holds no other key locks.
func (p *preparation) prepareOne(ctx context.Context, at *participant, alwaysWait bool) error {
	reads, writes := at.locks()
	step := &shard.Step{Patient: alwaysWait, Prepare: &commit.Prepare{
		ID: p.id, Age: p.age, Open: p.lowWater, Primary: p.primary.ShardID(),
		Reads: reads, Writes: writes, Leases: at.leases, End: p.end,
	}}
	result, err := p.sendStep(ctx, at.d, step, p.precondition(at.leases...))
	switch {
	case errors.Is(err, shard.ErrAborted):
		return errRetryAttempt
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
