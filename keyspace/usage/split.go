package usage

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

// adviseSplits returns the advice for the busiest shards. up has the nodes that respond.
func (s *Service) adviseSplits(limit int, up map[uint64]int64) (all []*latchkeyv1.SplitAdvice) {
	shards, settings := s.c.Shards(), s.c.Settings()
	slices.SortStableFunc(shards, func(a, b Shard) int { return cmp.Compare(b.Report.Writes, a.Report.Writes) })
	for _, shard := range shards[:min(len(shards), limit)] {
		report := &shard.Report
		advice := &latchkeyv1.SplitAdvice{Shard: shard.ID, Reason: "no leader reports its load"}
		if _, responds := up[report.Node]; responds && report.Fresh() {
			advice.WritesPerSecond, advice.Reason = new(report.Writes), obstacle(report, settings)
		}
		if advice.Reason == "" {
			advice.Key = report.Advice.Key
		}
		all = append(all, advice)
	}
	return all
}

// obstacle says why a shard's report has no key that is worth a split, or returns "".
func obstacle(report *reports.Shard, settings system.PlacementRecord) string {
	switch a := &report.Advice; {
	case a.Hot != nil && a.HotIsLock && report.Writes > 0: // contention keeps the load low, so this comes first
		return fmt.Sprintf("the lock %q takes most writes, and its holders take turns", a.Hot)
	case report.Writes < float64(settings.SplitLoad):
		return fmt.Sprintf("too little load; --split-load is %d writes/s", settings.SplitLoad)
	case a.Key != nil:
		return ""
	case a.Hot != nil:
		return fmt.Sprintf("the key %q takes most writes", a.Hot)
	case a.Obstacle != "":
		return a.Obstacle
	}
	return fmt.Sprintf("its writes are being sampled; retry after %v of steady load", time.Duration(settings.Window)*time.Second)
}
