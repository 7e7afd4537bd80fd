// Package schedule takes, verifies and prunes periodic backups (docs/design/backups.md).
//
// This package is not a public API.
package schedule

import (
	"context"
	"io"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	tick = 250 * time.Millisecond
	// firstRetry is the pause after a failure. It doubles up to lastRetry.
	firstRetry, lastRetry = 5 * time.Second, 5 * time.Minute
	// maxSkew is how far in the future a backup may be dated and still count as recent.
	maxSkew = time.Minute
	// closeTimeout bounds the wait for the cleanup of an aborted backup.
	closeTimeout = 2 * time.Second
)

// Config describes one node's scheduler.
type Config struct {
	Store         store.Store
	Cluster, Node uint64
	Interval      time.Duration
	// Keep is the number of complete backups to retain; at least 1.
	Keep int
	// KeepDaily and KeepWeekly also retain the newest backup of that many days and weeks.
	KeepDaily, KeepWeekly int
	// Leads reports whether this node should take the backups. It may be true on several nodes.
	Leads func() bool
	// MinRevision, unless nil, returns a revision below which no backup counts as recent.
	MinRevision func() int64
	// Write writes a current backup, without the padding and the SHA-256.
	Write func(context.Context, io.Writer) error
	Log   *slog.Logger
}

// Scheduler takes a backup whenever one is due and its node leads.
type Scheduler struct {
	c    Config
	stop context.CancelFunc
	done chan struct{}
	// writing is a semaphore that is held during Config.Write, and for good after Close.
	writing chan struct{}
	// newest is when the newest known backup started, with a monotonic reading; nil if none is known.
	newest   atomic.Pointer[time.Time]
	failures atomic.Uint64
	// ranked caches the headers that the last pruning read. Only run uses it.
	ranked []store.Candidate
}

// Start starts a scheduler.
func Start(c Config) *Scheduler {
	if c.MinRevision == nil {
		c.MinRevision = func() int64 { return 0 }
	}
	ctx, stop := context.WithCancel(context.Background())
	s := &Scheduler{c: c, stop: stop, done: make(chan struct{}), writing: make(chan struct{}, 1)}
	go s.run(ctx)
	return s
}

// Close aborts a running backup. After it returns, Config.Write is not running and is not called again.
func (s *Scheduler) Close() {
	s.stop()
	s.writing <- struct{}{}
	select {
	case <-s.done:
	case <-time.After(closeTimeout):
	}
}

// Age returns the age in seconds of the newest complete backup that this node has seen, or +Inf.
func (s *Scheduler) Age() float64 {
	if at := s.newest.Load(); at != nil {
		return time.Since(*at).Seconds()
	}
	return math.Inf(1)
}

// Failures returns the number of failed attempts to take or prune backups.
func (s *Scheduler) Failures() uint64 { return s.failures.Load() }

func (s *Scheduler) run(ctx context.Context) {
	defer close(s.done)
	next, least := time.Now(), int64(0)
	backoff := timing.Backoff{First: firstRetry, Max: lastRetry}
	periodic.Run(ctx, tick, func() {
		began := time.Now()
		if rev := s.c.MinRevision(); rev != least {
			next, least = began, rev
		}
		if ctx.Err() != nil || began.Before(next) || !s.c.Leads() {
			return
		}
		wait, err := s.round(ctx)
		if err != nil && ctx.Err() == nil {
			wait = min(backoff.Next(), s.c.Interval)
			s.failures.Add(1)
			s.c.Log.Error("the scheduled backup failed; retrying", slog.Any("error", err))
		} else {
			backoff.Reset()
		}
		// A backup holds back physical compaction, so it runs at most half of the time.
		next = began.Add(max(wait, 2*time.Since(began)))
	})
}

// round takes a backup if one is due. It returns the time from its start until the next one is due.
func (s *Scheduler) round(ctx context.Context) (time.Duration, error) {
	ctx, dog := watch(ctx)
	defer dog.stop()
	a := attempt{s, dog}
	entries, err := a.list(ctx)
	if err != nil {
		return 0, dog.explain(err)
	}
	now := time.Now()
	newest, found := store.LastComplete(entries)
	if age := newest.Age(); found && age >= -min(maxSkew, s.c.Interval) {
		s.newest.Store(new(now.Add(-max(age, 0))))
		if age < s.c.Interval && !s.outdated(ctx, newest) {
			return s.c.Interval - age, nil
		}
	}
	id := store.NextID(s.c.Cluster, s.c.Node, entries)
	a.deleteLeftovers(ctx, entries)
	summary, err := a.take(ctx, id)
	if err != nil {
		return 0, dog.explain(err)
	}
	s.newest.Store(&now)
	s.c.Log.Info("took and verified a backup", slog.String("name", id.Name()), slog.Int64("revision", summary.Revision),
		slog.Int64("bytes", summary.Size), slog.Duration("took", time.Since(now)))
	return s.c.Interval, dog.explain(a.prune(ctx, id))
}

// outdated reports whether a complete backup may be below Config.MinRevision.
func (s *Scheduler) outdated(ctx context.Context, id store.ID) bool {
	least := s.c.MinRevision()
	return least > 0 && store.Rank(ctx, s.c.Store, []store.Entry{{ID: id, Complete: true}}, s.ranked)[0].Revision < least
}
