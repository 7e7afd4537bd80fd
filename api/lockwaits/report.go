package lockwaits

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// maxNamed bounds the locks that a round passes to latchkey check, and its log lines.
const maxNamed = 10

// holder describes the oldest holder of a lock at one time.
type holder struct {
	// place is nil during a lock delay or a minimum hold.
	place *latchkeyv1.Place
	count int
	at    time.Time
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

// describe returns a long wait with the lock's holder, unless the queue cannot be read.
func (m *Monitor) describe(ctx context.Context, a *awaited) vitals.LongWait {
	name := strings.TrimSuffix(a.prefix, "/")
	w := vitals.LongWait{Lock: name[:min(len(name), lock.MaxName)], Prefix: a.tenant.Prefix, Wait: a.wait, Waiters: a.waiting[forLock].count}
	if a.holder == nil {
		a.holder = m.readHolder(ctx, name)
	}
	if a.holder == nil {
		return w
	}
	p := a.holder.place
	if p == nil {
		w.Delayed = true
		return w
	}
	w.Holder, w.Holders = bounded.Excerpt(cmp.Or(p.GetHolderName(), p.GetClientId(), string(p.GetKey()))), a.holder.count
	w.Held = time.Duration(max(p.GetHeldMs(), p.GetHeldAtLeastMs()))*time.Millisecond + time.Since(a.holder.at)
	w.HeldAtLeast = p.HeldMs == nil
	return w
}

// readHolder returns nil if it cannot read the queue.
func (m *Monitor) readHolder(ctx context.Context, name string) *holder {
	rev, err := m.Revision(ctx)
	if err != nil {
		return nil
	}
	q, err := m.Locks.QueueAt(ctx, name, rev)
	if err != nil {
		return nil
	}
	holders := q.Holders()
	h := &holder{count: len(holders), at: time.Now()}
	if len(holders) > 0 {
		h.place = m.Describe(ctx, q, &holders[0], h.at)
	}
	return h
}

// log omits the value that etcd's API wrote, which may be any data.
func (m *Monitor) log(ctx context.Context, a *awaited, w vitals.LongWait) {
	attrs := []slog.Attr{slog.String("lock", bounded.Message(w.Lock)), slog.Int("waiters", w.Waiters), slog.Duration("wait", w.Wait.Round(time.Second))}
	if w.Holders > 0 {
		p := a.holder.place
		attrs = append(attrs, slog.String("holder", w.Holder), slog.Int64("token", p.GetFencingToken()))
		if w.HeldAtLeast {
			attrs = append(attrs, slog.Duration("held_at_least", w.Held.Round(time.Second)))
		} else {
			attrs = append(attrs, slog.Duration("held", w.Held.Round(time.Second)))
		}
		if p.GetMetadata() != "" {
			attrs = append(attrs, slog.String("metadata", bounded.Message(p.GetMetadata())))
		}
	}
	m.Logger.LogAttrs(ctx, slog.LevelWarn, "a lock has a long wait", attrs...)
}
