package lock

import (
	"context"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/lock/queue"
)

// An inherited entry dates from before a restore or rollback. Other clients may have had higher tokens since, so an
// acquire must not return its token. See docs/design/rollback.md.

// The pause between two reads of an inherited entry doubles from the first to the second.
const minInheritedPause, maxInheritedPause = 100 * time.Millisecond, time.Second

// passInherited returns when the entry that the ticket has found is one that it may join, or is gone.
func (t *ticket) passInherited(ctx context.Context) error {
	for pause := minInheritedPause; t.found != nil && t.inherited(t.found); {
		if err := t.mayJoin(); err != nil {
			return err
		}
		var refusal error
		err := t.s.query(ctx, query{name: t.name, look: func(x *index) {
			if t.found = x.get(t.key); t.found != nil && (t.try || !time.Now().Before(t.deadline)) {
				refusal = x.refusal(t.name, x.places.Len(), t.r.HoldersOnly)
			}
		}})
		switch {
		case err != nil, t.found == nil, !t.inherited(t.found):
		case t.mayReplace(t.found):
			_, err = t.s.execute(ctx, t.found.deleteCommand(), contract.BeyondQuota)
		case refusal != nil:
			err = refusal
		default:
			if t.r.Waiting != nil && pause == minInheritedPause {
				t.r.Waiting(t.key)
			}
			if !timing.Sleep(ctx, min(pause, time.Until(t.deadline))) {
				return ctx.Err()
			}
			pause, err = timing.Backoff(pause, minInheritedPause, maxInheritedPause), context.Cause(t.s.ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// inherited reports whether the ticket must not join an entry because of its token.
func (t *ticket) inherited(e *Standing) bool {
	floors := t.s.floors()
	return e.Token < floors.Restore || e.Token < floors.Rollback && (parked(e.Calls) || !t.retriesOnSession(e))
}

// mayReplace reports whether no holder can rely on an inherited entry.
func (t *ticket) mayReplace(e *Standing) bool {
	return parked(e.Calls) || e.Token < t.s.floors().Restore && (!e.Holds || t.retriesOnSession(e))
}

// retriesOnSession reports whether an entry serves only this request, and would not expire without it.
func (t *ticket) retriesOnSession(e *Standing) bool {
	return !e.Own && !e.servesOthersThan(t.request)
}

// servesOthersThan reports whether an entry has a hold of another request that is not parked.
func (e *Standing) servesOthersThan(request string) bool {
	return slices.ContainsFunc(active(e.Calls), func(c queue.Call) bool { return c.ID != request })
}

// removeRestored deletes the entry of the call's lease that a restore has brought back, unless it has changed.
func (c *contender) removeRestored(ctx context.Context) error {
	if e := standingOf(c.kv); e.Own || e.servesOthersThan(etcdRequest) {
		return ErrOtherClient
	}
	_, err := c.s.deleteAt(ctx, c.kv.Key, c.kv.ModRevision)
	return err
}
