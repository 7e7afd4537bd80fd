package usage

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

// checkTimeout bounds the check of one split key, which pins a view of the store.
const checkTimeout = 20 * time.Second

// adviseSplits returns the advice for the busiest shards. up has the nodes that respond.
func (s *Service) adviseSplits(ctx context.Context, limit int, up map[uint64]int64) (all []*latchkeyv1.SplitAdvice) {
	shards, settings := s.c.Shards(), s.c.Settings()
	slices.SortStableFunc(shards, func(a, b Shard) int { return cmp.Compare(b.Report.Writes, a.Report.Writes) })
	for _, shard := range shards[:min(len(shards), limit)] {
		report := &shard.Report
		advice := &latchkeyv1.SplitAdvice{Shard: shard.ID, Reason: "no leader reports its load"}
		if _, responds := up[report.Node]; responds && report.Fresh() {
			advice.WritesPerSecond, advice.Reason = new(report.Writes), obstacle(report, settings)
		}
		if advice.Reason == "" {
			advice.Key, advice.Reason = s.checkedKey(ctx, report)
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
	case !report.Sampled:
		return "its leader does not sample its writes; if this lasts, upgrade that node"
	}
	return fmt.Sprintf("its writes are being sampled; retry after %v of steady load", time.Duration(settings.Window)*time.Second)
}

// checkedKey returns the key of a report if the shard's leader confirms that it divides no lock, or else the reason.
// The sample has only the locks that were in use, and misses one that is held for long, such as an election.
func (s *Service) checkedKey(ctx context.Context, report *reports.Shard) (key []byte, reason string) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	part, err := s.ask(ctx, report.Node, request{Shard: report.ID, SplitKey: report.Advice.Key, Window: time.Second})
	switch {
	case err != nil:
		return nil, fmt.Sprintf("its leader could not check the key: %v", err)
	case len(part.GetSplits()) != 1:
		return nil, "its leader cannot check the key; upgrade that node"
	}
	return part.GetSplits()[0].GetKey(), part.GetSplits()[0].GetReason()
}

// checkSplit returns one SplitAdvice: the key, or the lock among whose keys it lies. It gives up when stopped is closed.
func checkSplit(ctx context.Context, store Store, key []byte, stopped <-chan struct{}) (_ *latchkeyv1.UsageReport, err error) {
	view, advice := store.View(), &latchkeyv1.SplitAdvice{Key: key}
	defer view.Close()
	view.EachLease(func(_ int64, leased []byte) bool {
		dir := keys.Directory(leased)
		if len(dir) == 0 || len(dir) >= len(key) || !bytes.HasPrefix(key, dir) {
			return true
		}
		if kv := view.Peek(leased); kv == nil {
			err = fmt.Errorf("read key %q", leased)
		} else if queue.IsEntry(string(dir), kv) {
			advice = &latchkeyv1.SplitAdvice{Reason: fmt.Sprintf("its writes lie among the keys of the lock %q, which a split would divide", dir[:len(dir)-1])}
			return false
		}
		select {
		case <-stopped:
			err = errStopped
		default:
			err = cmp.Or(err, ctx.Err())
		}
		return err == nil
	})
	if err != nil {
		return nil, err
	}
	return &latchkeyv1.UsageReport{Splits: []*latchkeyv1.SplitAdvice{advice}}, nil
}
