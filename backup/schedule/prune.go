package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// prune deletes the surplus among the backups that precede a verified one both by name and by data. Release 2aaab8f
// prunes by name alone, so if only the data decided, two leaders could delete each other's backup.
func (a attempt) prune(ctx context.Context, verified store.ID) error {
	entries, err := a.list(ctx)
	at := slices.Index(entries, store.Entry{ID: verified, Complete: true})
	if at < 0 {
		return err
	}
	a.ranked = store.Rank(ctx, a.c.Store, entries[:at+1], a.ranked)
	surplus, err := a.surplus(ctx, verified)
	for _, id := range slices.Backward(surplus) {
		failed := context.Cause(ctx)
		if failed == nil {
			failed = a.delete(ctx, id)
		}
		if failed != nil && err == nil {
			err = fmt.Errorf("delete %s: %w", id.Name(), failed)
		}
	}
	if err != nil {
		return fmt.Errorf("the new backup is complete, but an old one remains: %w", err)
	}
	return nil
}

// surplus selects the ranked backups to delete, newest first. An error names one that it spared as unreadable.
func (a attempt) surplus(ctx context.Context, verified store.ID) (ids []store.ID, err error) {
	at := slices.IndexFunc(a.ranked, func(c store.Candidate) bool { return c.ID == verified })
	own := a.ranked[at]
	if own.Err != nil {
		return nil, fmt.Errorf("%s: %w", own.Name(), own.Err)
	}
	policy := newRetention(a.c)
	for i, c := range a.ranked {
		var drop bool
		switch {
		case errors.Is(c.Err, fs.ErrNotExist): // only the checksum file is left, unless the volume was briefly unmounted
			drop = !c.Complete
		case c.Undecided():
			err = cmp.Or(err, fmt.Errorf("%s: %w", c.Name(), c.Err))
		case !c.Complete: // an upload in flight may have newer data
			older := c.Err == nil && i > at || c.Revision > 0 && c.Revision < own.Revision
			drop = older || c.Revision <= own.Revision && c.Age() > abandonedAfter
		case i < at: // a damaged header must not keep a backup at the top forever
			drop = a.damaged(ctx, c)
		case c.Err != nil && a.damaged(ctx, c):
			drop = policy.recent <= 0
		default:
			drop = !policy.keeps(c.Started)
		}
		if drop {
			ids = append(ids, c.ID)
		}
	}
	return ids, err
}

// damaged verifies a suspicious backup, and logs any damage.
func (a attempt) damaged(ctx context.Context, c store.Candidate) bool {
	_, err := store.Verify(ctx, pacedStore{a.c.Store, a.dog}, c.ID)
	if !errors.Is(err, backup.ErrDamaged) {
		return false
	}
	a.c.Log.Warn("a stored backup is damaged; check the destination", slog.String("name", c.Name()), slog.Any("error", err))
	return true
}
