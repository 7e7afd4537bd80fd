package node

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/mvcc"
)

const (
	// compactionSamples is how many revisions are noted in an interval between two
	// compactions.
	compactionSamples = 10
	// longestCompactionInterval bounds the time between two compactions by period.
	longestCompactionInterval = time.Hour
	// shortestCompactionSample bounds how often the revision is noted.
	shortestCompactionSample = time.Millisecond
	// revisionCompactionInterval lies between two compactions by revisions.
	revisionCompactionInterval = 5 * time.Minute
)

// compacted is what automatic compaction compacts, the router.
type compacted interface {
	// Revision returns the newest revision that this node knows.
	Revision() int64
	// Retaining returns the revision at which a compaction keeps the last n revisions that
	// changed something, 0 where there are not more.
	Retaining(ctx context.Context, n int64) (int64, error)
	Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error)
}

// compactionConfig says what automatic compaction keeps. One of Period and Revisions is positive.
type compactionConfig struct {
	Store compacted
	// Leads reports whether this node is the one that compacts.
	Leads func() bool
	// Period keeps the history of the last so long, Revisions that of the last so
	// many revisions.
	Period    time.Duration
	Revisions int64
	Log       *slog.Logger
}

// compaction drops old history by itself, as --auto-compaction-mode asks: what is older
// than a period, or more than a number of revisions back.
type compaction struct {
	c    compactionConfig
	stop context.CancelFunc
	wg   sync.WaitGroup
}

// startCompaction returns a running compaction.
func startCompaction(c compactionConfig) *compaction {
	ctx, stop := context.WithCancel(context.Background())
	k := &compaction{c: c, stop: stop}
	run := k.byPeriod
	if c.Revisions > 0 {
		run = k.byRevisions
	}
	k.wg.Go(func() { run(ctx) })
	return k
}

// close stops the compaction and waits for it.
func (k *compaction) close() {
	k.stop()
	k.wg.Wait()
}

// revisionSample is a revision that the store had reached at a time.
type revisionSample struct {
	revision int64
	at       time.Time
}

// byPeriod samples the revision and, once an interval, compacts at the newest sample that is at least a period old.
func (k *compaction) byPeriod(ctx context.Context) {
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
		if due != last && !time.Now().Before(next) && k.compact(ctx, due) {
			last, next = due, time.Now().Add(interval)
		}
	}
}

func (k *compaction) byRevisions(ctx context.Context) {
	var last int64
	for timing.Sleep(ctx, revisionCompactionInterval) {
		rev, err := k.c.Store.Retaining(ctx, k.c.Revisions)
		if err != nil {
			k.c.Log.Warn("cannot determine the revision for automatic compaction; retrying", slog.Any("error", err))
		}
		if rev > 0 && rev != last && k.compact(ctx, rev) {
			last = rev
		}
	}
}

// compact reports whether history up to rev is gone, or is another node's to
// drop.
func (k *compaction) compact(ctx context.Context, rev int64) bool {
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
