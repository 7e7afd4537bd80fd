package lock

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// An inherited entry dates from before a restore or rollback. Other clients may have had higher tokens since, so no
// acquire returns its token. Its holder may still be working, so no acquire ends it. See docs/design/restore.md#fencing-tokens.

// errRequeue fails an attempt whose entry became inherited while it waited.
var errRequeue = errors.New("the cluster has recorded a rollback")

// The pause between two reads of an inherited entry doubles from the first to the second.
const minInheritedPause, maxInheritedPause = 100 * time.Millisecond, time.Second

func (s *Service) inherited(p EntryRef) bool { return p.Token < s.store.TokenFloor() }

// passInherited returns nil when the entry that the ticket has found is not inherited, or is gone.
func (t *ticket) passInherited(ctx context.Context) error {
	backoff := timing.Backoff{First: minInheritedPause, Max: maxInheritedPause}
	for t.found != nil && t.s.inherited(t.found.EntryRef) {
		if err := t.mayJoin(); err != nil {
			return err
		}
		var refusal error
		err := t.s.query(ctx, query{name: t.name, visit: func(x *index) {
			t.found = x.get(t.key)
			if t.found != nil && (t.try || !time.Now().Before(t.deadline)) {
				refusal = x.refusal(t.name, x.entries.Len())
			}
		}})
		switch {
		case err != nil, t.found == nil, !t.s.inherited(t.found.EntryRef):
		case parked(t.found.Calls): // it has returned no grant
			_, err = t.s.execute(ctx, t.found.deleteCommand(), router.BeyondQuota)
		case t.r.Session != 0:
			err = keyspace.ErrInherited
		case refusal != nil:
			err = refusal
		default:
			if t.r.Waiting != nil {
				t.r.Waiting(t.key)
			}
			if !timing.Sleep(ctx, min(backoff.Next(), time.Until(t.deadline))) {
				return ctx.Err()
			}
			err = context.Cause(t.s.life.Context())
		}
		if err != nil {
			return err
		}
	}
	return nil
}
