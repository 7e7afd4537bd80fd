package lockwaits

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// maxNamed bounds the locks that a round passes to latchkey check, and its log lines.
const maxNamed = 10

// grant is the time at which a holder got its lock.
type grant struct {
	at time.Time
	// bound says that it may have been earlier.
	bound bool
	// searched says that the history has been searched for it.
	searched bool
}

// report logs the long waits that are new, and returns the first few. The longest wait of each tenant comes first, so that
// one tenant's locks do not hide another's.
func (m *Monitor) report(ctx context.Context, long []*awaited) (first []vitals.LongWait) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	slices.SortFunc(long, func(a, b *awaited) int {
		return cmp.Or(cmp.Compare(b.wait, a.wait), strings.Compare(a.prefix, b.prefix))
	})
	vitals.AlternateTenants(long, func(a *awaited) string { return a.tenant.Prefix })
	lines := 0
	for i, a := range long {
		logs := !a.logged && lines < maxNamed
		if i >= maxNamed && !logs {
			continue
		}
		w := m.describe(ctx, a)
		if i < maxNamed {
			first = append(first, w)
		}
		if logs {
			m.log(ctx, a, w)
			a.logged = true
			lines++
		}
	}
	return first
}

// describe returns a long wait with the lock's holder.
func (m *Monitor) describe(ctx context.Context, a *awaited) vitals.LongWait {
	name := strings.TrimSuffix(a.prefix, "/")
	w := vitals.LongWait{
		Lock: name[:min(len(name), lock.MaxName)], Prefix: a.tenant.Prefix,
		Wait: a.wait, WaitAtLeast: a.atLeast, Waiters: a.waiting[forLock].count,
	}
	if a.holders == 0 {
		return w
	}
	if !a.grant.searched {
		m.searchGrant(ctx, name, a)
	}
	w.Holder, w.Holders, w.Held, w.HeldAtLeast = a.holder.name, a.holders, time.Since(a.grant.at), a.grant.bound
	return w
}

// searchGrant dates the oldest holder from the history. If the time runs out, the next round tries again.
func (m *Monitor) searchGrant(ctx context.Context, name string, a *awaited) {
	rev, err := m.Revision(ctx)
	if err != nil {
		return
	}
	times := m.Locks.Times(ctx, name, rev, &lock.Standing{EntryRef: a.holder.EntryRef, Asked: a.holder.asked, Holds: true}, m.Timeline)
	switch {
	case !times.Granted.IsZero():
		a.grant = grant{at: times.Granted}
	case times.GrantedBy.Before(a.grant.at):
		a.grant.at = times.GrantedBy
	}
	a.grant.searched = ctx.Err() == nil
}

func (m *Monitor) log(ctx context.Context, a *awaited, w vitals.LongWait) {
	attrs := []slog.Attr{slog.String("lock", bounded.Message(w.Lock)), slog.Int("waiters", w.Waiters), slog.Duration("wait", w.Wait.Round(time.Second))}
	if w.Holders > 0 {
		attrs = append(attrs, slog.String("holder", w.Holder), slog.Int64("token", a.holder.Token))
		if w.HeldAtLeast {
			attrs = append(attrs, slog.Duration("held_at_least", w.Held.Round(time.Second)))
		} else {
			attrs = append(attrs, slog.Duration("held", w.Held.Round(time.Second)))
		}
	}
	if a.holder.metadata != "" {
		attrs = append(attrs, slog.String("metadata", a.holder.metadata))
	}
	m.Logger.LogAttrs(ctx, slog.LevelWarn, "a lock has a long wait", attrs...)
}
