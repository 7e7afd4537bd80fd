package tenant

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Limit names a limit of a quota in errors, logs and metrics.
type Limit string

// The limits of a quota.
const (
	Bytes Limit = "bytes"
	Keys  Limit = "keys"
	Rate  Limit = "writes_per_second"
	// History applies only while the store is nearly full.
	History Limit = "history_bytes"
)

// ExceededError rejects a write. Nothing was changed.
type ExceededError struct {
	Prefix []byte
	Limit  Limit
	Max    int64
	// RetryAfter is set only for Rate.
	RetryAfter time.Duration
}

// Error names the prefix, the limit and the remedy.
func (e *ExceededError) Error() string {
	rest := string(e.Limit) + "; delete keys or ask the operator to raise the quota"
	switch e.Limit {
	case Rate:
		rest = "writes per second; retry later"
	case History:
		rest = "bytes of history while the store is nearly full; ask the operator to compact"
	case Bytes, Keys:
	}
	return fmt.Sprintf("quota exceeded: prefix %q is limited to %d %s", e.Prefix, e.Max, rest)
}

// logInterval is the shortest time between two log records about one quota.
const logInterval = time.Minute

// record is a log record. It is written after Enforcer.mu is released, because the log may block.
type record struct {
	over    *ExceededError
	writes  int64
	logOnly bool
}

// note counts a write over a limit, and returns a record if one is due.
func (a *account) note(over *ExceededError) (due []record) {
	a.exceeded[over.Limit]++
	a.unlogged++
	if time.Since(a.logged) >= logInterval {
		due = []record{{over, a.unlogged, a.limits.LogOnly}}
		a.logged, a.unlogged = time.Now(), 0
	}
	return due
}

func (r record) log(ctx context.Context, log *slog.Logger) {
	log.LogAttrs(ctx, slog.LevelWarn, "tenant quota exceeded", slog.String("prefix", keys.Label(r.over.Prefix)), slog.String("limit", string(r.over.Limit)),
		slog.Int64("max", r.over.Max), slog.Int64("writes", r.writes), slog.Bool("log_only", r.logOnly))
}
