package compactor

import (
	"context"
	"errors"
	"log/slog"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/mvcc"
)

const (
	// compactionSamples is the number of samples of the revision between two compactions.
	compactionSamples = 10
	// longestCompactionInterval bounds the time between two compactions by period.
	longestCompactionInterval = time.Hour
	// shortestCompactionSample is the shortest time between two samples.
	shortestCompactionSample = time.Millisecond
	// revisionCompactionInterval is the time between two compactions by revisions.
	revisionCompactionInterval = 5 * time.Minute
)

// History is the part of the router that Retention uses.
type History interface {
	// Revision returns the newest revision that this node knows.
	Revision() int64
	// Retaining returns the revision at which a compaction keeps the last n revisions that
	// changed a key, or 0 if there are at most n.
	Retaining(ctx context.Context, n int64) (int64, error)
	Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error)
}

// RetentionConfig says how much history to keep. One of Period and Revisions is positive.
type RetentionConfig struct {
	Store History
	// Leads reports whether this node is the one that compacts.
	Leads func() bool
	// Period is the age of the history to keep, and Revisions is the number of revisions to keep.
	Period    time.Duration
	Revisions int64
	Log       *slog.Logger
}

// Retention compacts the history that is older than a period or a number of revisions.
type Retention struct {
	c    RetentionConfig
	life *lifetime.Lifetime
}

// StartRetention starts compacting. The caller must call Close.
func StartRetention(c RetentionConfig) *Retention {
	k := &Retention{c: c}
	run := k.byPeriod
	if c.Revisions > 0 {
		run = k.byRevisions
	}
	k.life = lifetime.Start(run)
	return k
}

// Close stops the compaction and waits for it.
func (k *Retention) Close() { k.life.Stop() }

// revisionSample is a revision that the store had reached at a time.
type revisionSample struct {
	revision int64
	at       time.Time
}

// byPeriod samples the revision and, once an interval, compacts at the newest sample that is at least a period old.
func (k *Retention) byPeriod(ctx context.Context) {
	interval := min(k.c.Period, longestCompactionInterval)
	pause := max(interval/compactionSamples, shortestCompactionSample)
	var (
		young     []revisionSample // the samples within the period, oldest first
		due, last int64
		next      time.Time
	)
	for more := true; more; more = timing.Sleep(ctx, pause) {
		revision := k.c.Store.Revision()
		young = append(young, revisionSample{revision, time.Now()})
		for len(young) > 0 && time.Since(young[0].at) >= k.c.Period {
			due, young = young[0].revision, young[1:]
		}
		if due == last || time.Now().Before(next) {
			continue
		}
		if k.compact(ctx, due) {
			last, next = due, time.Now().Add(interval)
		}
	}
}

func (k *Retention) byRevisions(ctx context.Context) {
	var last int64
	for timing.Sleep(ctx, revisionCompactionInterval) {
		rev, err := k.c.Store.Retaining(ctx, k.c.Revisions)
		if err != nil {
			k.c.Log.Warn("cannot determine the revision for automatic compaction; retrying", slog.Any("error", err))
		}
		if rev <= 0 || rev == last {
			continue
		}
		if k.compact(ctx, rev) {
			last = rev
		}
	}
}

// compact reports whether the history up to rev is compacted, or another node is responsible for that.
func (k *Retention) compact(ctx context.Context, rev int64) bool {
	if !k.c.Leads() {
		return true
	}
	_, err := k.c.Store.Compact(ctx, &pb.CompactionRequest{Revision: rev})
	if err != nil && !errors.Is(err, mvcc.ErrCompacted) {
		k.c.Log.Warn("automatic compaction failed; retrying",
			slog.Int64("revision", rev), slog.Any("error", err))
		return false
	}
	k.c.Log.Info("compacted history", slog.Int64("revision", rev))
	return true
}
