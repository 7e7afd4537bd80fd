package node

import (
	"cmp"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/raft/raftlog"
	"github.com/latchkey-db/latchkey/mvcc"
)

// isDamage reports whether an error says that stored data is wrong or missing.
func isDamage(err error) bool {
	if isSystemError(err) {
		return false
	}
	kinds := []error{errDamaged, datadir.ErrTorn, raftlog.ErrDamaged, raft.ErrDisagree, raft.ErrBadFile, mvcc.ErrCorrupt}
	return pebble.IsCorruptionError(err) || slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// markDamage marks the directory if the node has --auto-repair and the error is damage. It reports whether it did.
func (e *env) markDamage(cause error) bool { return isDamage(cause) && e.startup.MarkDamaged(cause) }

// markingFatal makes an Options.Fatal mark the directory first.
func (e *env) markingFatal(fatal func(error)) func(error) {
	if fatal == nil {
		return nil
	}
	return func(err error) {
		e.markDamage(err)
		fatal(err)
	}
}

func (e *env) measureRepairs() {
	repairs := cmp.Or(e.startup.Repairs(), new(datadir.Repairs))
	e.metrics.Counter("repairs_total", "Automatic repairs of this data directory.", func() float64 { return float64(repairs.Total()) })
	e.metrics.Flag("repair_pending", "1 if the node runs with damaged data because no member has admitted its repair.",
		func() bool { return repairs.Damage() != nil })
	e.metrics.Gauge("repairs_recent", "Automatic repairs in the last 24 hours.", func() float64 { return float64(repairs.Recent()) })
}
