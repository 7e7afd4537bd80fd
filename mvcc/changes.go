package mvcc

import (
	"cmp"
	"context"
	"fmt"
)

// ChangesBack calls fn once for each revision above the compaction revision that changed a key, newest first, until fn
// returns false. It fails with ErrReplaced, the context's error or a storage error.
func (v *View) ChangesBack(ctx context.Context, fn func(rev int64) bool) error {
	return v.checkReplaced(v.changesBack(ctx, fn))
}

func (v *View) changesBack(ctx context.Context, fn func(rev int64) bool) (err error) {
	history, err := v.db.NewIter(v.layout.historyBounds(stamp{rev: v.compact + 1}, v.top))
	if err != nil {
		return fmt.Errorf("read history: %w", err)
	}
	defer func() { err = closeAfter(history, err) }()
	journaled, err := v.journal.revsUpTo(v.top)
	last := int64(-1)
	for stored := history.Last(); err == nil; err = cmp.Or(err, history.Error(), ctx.Err()) {
		var at stamp
		if stored {
			if at, _, err = v.layout.splitHistory(history.Key()); err != nil {
				return err
			}
		}
		switch newest := len(journaled) - 1; {
		case newest >= 0 && journaled[newest] > max(at.rev, v.compact):
			at.rev, journaled = journaled[newest], journaled[:newest]
			if newest == 0 {
				journaled, err = v.journal.revsUpTo(at.rev - 1)
			}
		case stored:
			stored = history.Prev()
		default:
			return history.Error()
		}
		if at.rev != last && !fn(at.rev) {
			return err
		}
		last = at.rev
	}
	return err
}
