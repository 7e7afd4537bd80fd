package logins

import (
	"context"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
)

const (
	// A node reports a token in use reportsPerTTL times per TTL, and at least once per maxReportInterval.
	reportsPerTTL     = 8
	maxReportInterval = time.Minute
	// A node runs roundsPerTTL rounds per TTL, and at least one per maxRound. A token's first use after a pause
	// is reported in the next round.
	roundsPerTTL = 32
	maxRound     = time.Second / 2
	// graceRounds is how many rounds a node leaves the others to report, before it deletes an expired token.
	// After an outage, it leaves them as many report intervals.
	graceRounds = 2
	// maxReport bounds the numbers in a report, and thereby its size to 84 KiB.
	maxReport = 4096
)

// Report is a command of the system shard. It names tokens by their numbers.
type Report struct {
	// Used are the tokens that a node's clients have used since its last report.
	Used []uint64 `json:"used,omitempty"`
	// Expired are the tokens to delete.
	Expired []uint64 `json:"expired,omitempty"`
}

// Shard is the system shard. Both methods time out.
type Shard interface {
	// ConfirmUsers is a read barrier.
	ConfirmUsers(ctx context.Context) error
	// ReportTokens returns after this node has applied the report.
	ReportTokens(ctx context.Context, r Report) error
}

// Maintain reports the use of tokens and deletes expired ones, until ctx ends. Call it after Open.
func (t *Table) Maintain(ctx context.Context, shard Shard) {
	t.mu.Lock()
	ttl := t.ttl
	t.mu.Unlock()
	interval := min(ttl/reportsPerTTL, maxReportInterval)
	round := min(ttl/roundsPerTTL, maxRound)
	// connectedSince is when the current series of successful rounds began, or zero.
	var connectedSince time.Time
	periodic.Run(ctx, round, func() {
		if t.empty() {
			return
		}
		began := time.Now()
		switch {
		case shard.ConfirmUsers(ctx) != nil || t.reportUsed(ctx, shard, interval) != nil:
			connectedSince = time.Time{}
		case connectedSince.IsZero() || time.Since(began) > interval: // a slow round may have spanned an outage
			connectedSince = time.Now()
		case began.Sub(connectedSince) >= graceRounds*interval:
			t.deleteIdle(ctx, shard, began.Add(-ttl).Add(-graceRounds*round))
		}
	})
}

// Expire deletes a token that has had no activity within the TTL, so that no node accepts it after its rejection, even
// after a restart. It catches up first, because another node may have reported a use. It ignores any other token.
func (t *Table) Expire(ctx context.Context, shard Shard, token string) error {
	number, digest := parse(token)
	if !t.isIdle(number, digest) {
		return nil
	}
	if err := shard.ConfirmUsers(ctx); err != nil {
		return err
	}
	if !t.isIdle(number, digest) {
		return nil
	}
	return shard.ReportTokens(ctx, Report{Expired: []uint64{number}})
}

func (t *Table) empty() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.entries) == 0
}

// reportUsed reports the tokens that were used at this node, each at most once per interval. It skips those that have
// expired while the node could not report.
func (t *Table) reportUsed(ctx context.Context, shard Shard, interval time.Duration) error {
	now := time.Now()
	t.mu.Lock()
	used := t.selectLocked(func(e *entry) bool {
		return e.unreported && now.Sub(e.reported) >= interval && now.Sub(e.active) <= t.ttl
	})
	t.mu.Unlock()
	for batch := range slices.Chunk(used, maxReport) {
		if err := shard.ReportTokens(ctx, Report{Used: batch}); err != nil {
			return err
		}
		t.markReported(batch)
	}
	return nil
}

func (t *Table) markReported(numbers []uint64) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, number := range numbers {
		if e := t.entries[number]; e != nil {
			e.unreported = false
			e.reported = now
		}
	}
}

// deleteIdle deletes the tokens that have had no activity since a time. After a failure, the next round retries.
func (t *Table) deleteIdle(ctx context.Context, shard Shard, since time.Time) {
	t.mu.Lock()
	idle := t.selectLocked(func(e *entry) bool { return e.active.Before(since) })
	t.mu.Unlock()
	for batch := range slices.Chunk(idle, maxReport) {
		if shard.ReportTokens(ctx, Report{Expired: batch}) != nil {
			return
		}
	}
}
