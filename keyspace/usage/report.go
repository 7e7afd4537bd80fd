package usage

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// Timeout bounds a report. The shards that are not scanned by then are reported as missing.
	Timeout = 4 * time.Minute
	// NodeTimeout is how long a node has to return its writes.
	NodeTimeout = 3 * time.Second
	// concurrentScans is the number of shards that one report scans at a time.
	concurrentScans = 4
	// A report starts its scans up to scanAttempts times if shards are replaced meanwhile, with reshardDelay for the new ones to serve.
	scanAttempts = 3
	reshardDelay = time.Second
)

// Query is a validated latchkeyv1.GetUsageRequest. Window and Limit are positive.
type Query struct {
	Prefix              []byte
	Window              time.Duration
	Limit               int
	ByCount, WritesOnly bool
	// BeforeScan, if set, is called before the shard map is read.
	BeforeScan func()
}

// Report ranks the usage of the whole cluster. A node or shard that fails adds a warning.
func (s *Service) Report(ctx context.Context, q Query) (*latchkeyv1.UsageReport, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	turn := s.reporting
	if q.WritesOnly {
		turn = s.listing
	}
	if err := s.acquire(ctx, turn); err != nil {
		return nil, err
	}
	defer func() { <-turn }()
	report, up := s.collectWrites(ctx, q)
	if q.BeforeScan != nil {
		q.BeforeScan()
	}
	for attempt := 1; !q.WritesOnly; attempt++ {
		shards := s.c.Shards()
		sizes := s.collectSizes(ctx, q, shards, up)
		if len(sizes.Warnings) == 0 || attempt == scanAttempts ||
			slices.EqualFunc(shards, s.c.Shards(), func(a, b Shard) bool { return a.ID == b.ID }) || !timing.Sleep(ctx, reshardDelay) {
			report.Live, report.History, report.Warnings = sizes.Live, sizes.History, append(report.Warnings, sizes.Warnings...)
			break
		}
	}
	if !q.WritesOnly && len(q.Prefix) == 0 {
		report.Splits = s.adviseSplits(q.Limit, up)
	}
	slices.Sort(report.Warnings)
	return report, nil
}

// collectWrites adds up the writes of all nodes. up has the seconds that each responding node covers.
func (s *Service) collectWrites(ctx context.Context, q Query) (report *latchkeyv1.UsageReport, up map[uint64]int64) {
	ctx, cancel := context.WithTimeout(ctx, NodeTimeout)
	defer cancel()
	report, up = new(latchkeyv1.UsageReport), make(map[uint64]int64)
	writes, users, nodes := newTable(reportNames), newTable(reportNames), s.c.Nodes()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for node, name := range nodes {
		wg.Go(func() {
			part, err := s.ask(ctx, node, request{Prefix: q.Prefix, Window: q.Window})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				warn(report, "the writes through %q are missing: it does not respond", name)
			} else {
				writes.mergeRanking(part.Writes)
				users.mergeRanking(part.Users)
				up[node], report.WindowSeconds = part.WindowSeconds, max(report.WindowSeconds, part.WindowSeconds)
			}
		})
	}
	wg.Wait()
	for node, seconds := range up {
		if covered := time.Duration(seconds) * time.Second; covered < q.Window && report.WindowSeconds-seconds > 60 {
			warn(report, "earlier writes through %q are missing: it started %v ago", nodes[node], covered)
		}
	}
	if _, _, counted := locate(q.Prefix); !counted {
		warn(report, "writes are counted only under prefixes of up to %d whole segments, such as a/b/", depth-1)
	}
	report.Writes, report.Users = writes.top(q.Prefix, q), users.top(nil, q)
	return report, up
}

// collectSizes adds up one scan of each shard that overlaps the prefix.
func (s *Service) collectSizes(ctx context.Context, q Query, shards []Shard, up map[uint64]int64) *latchkeyv1.UsageReport {
	report, live, history := new(latchkeyv1.UsageReport), newTable(reportNames), newTable(reportNames)
	slots := make(chan struct{}, concurrentScans)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, shard := range shards {
		if !shard.Keys.Overlaps(spanOf(q.Prefix)) {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			part := s.scanShard(ctx, q.Prefix, shard, up)
			mu.Lock()
			defer mu.Unlock()
			live.mergeRanking(part.Live)
			history.mergeRanking(part.History)
			report.Warnings = append(report.Warnings, part.Warnings...)
		})
	}
	wg.Wait()
	report.Live, report.History = live.top(q.Prefix, q), history.top(q.Prefix, q)
	return report
}

// scanShard returns the scan of the first replica that succeeds, or only a warning.
func (s *Service) scanShard(ctx context.Context, prefix []byte, shard Shard, up map[uint64]int64) *latchkeyv1.UsageReport {
	reason := "its nodes are down"
	for _, node := range shard.Nodes {
		if _, ok := up[node]; ok {
			part, err := s.ask(ctx, node, request{Prefix: prefix, Shard: shard.ID})
			if err == nil {
				return part
			}
			reason = err.Error()
		}
	}
	if ctx.Err() != nil {
		reason = "the scan timed out; give a longer prefix"
	}
	return &latchkeyv1.UsageReport{Warnings: []string{fmt.Sprintf("the keys of shard %d are missing: %s", shard.ID, reason)}}
}

func warn(report *latchkeyv1.UsageReport, format string, args ...any) {
	report.Warnings = append(report.Warnings, fmt.Sprintf(format, args...))
}
