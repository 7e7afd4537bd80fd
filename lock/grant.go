package lock

import "context"

// grantAtOnce returns the grant of a ticket whose entry held the lock when its command applied.
func (t *ticket) grantAtOnce(ctx context.Context) (*Grant, error) {
	if !t.entry.Own {
		if t.r.SkipRenewal {
			return t.grant(Life{}), nil
		}
		l, err := t.s.renewLeases(ctx, t.entry)
		if err != nil {
			return nil, err
		}
		return t.grant(l), nil
	}
	// A new lease needs no renewal, unless the command was slow or this node was paused.
	if l := life(t.leased, t.entry.TTL); t.s.now().Sub(t.leased) < l.TTL/3 {
		return t.grant(l), nil
	}
	return t.confirm(ctx)
}

// confirm returns the grant of a ticket whose entry has been seen to hold the lock. It renews the lease
// and verifies that the entry still exists.
func (t *ticket) confirm(ctx context.Context) (*Grant, error) {
	for {
		l, err := t.refresh(ctx)
		switch {
		case err != nil:
			return nil, err
		case t.secure, t.r.ID == "", isNewest(t.entry.Calls, t.request, t.id):
			t.secure = true
			return t.grant(l), nil
		case callIndex(t.entry.Calls, t.request) < 0 && wasReleased(&t.entry.Entry, t.request):
			return nil, ErrLost
		}
		// A newer attempt may have timed out, and be about to remove this one. So become the newest.
		t.found = t.entry
		t.found.Holds = true
		if _, err := t.write(ctx); err != nil {
			return nil, err
		}
	}
}

func (t *ticket) grant(l Life) *Grant {
	return &Grant{
		Place: t.entry.Place, Life: l, Name: t.name, Client: t.r.Client, Holds: len(t.entry.Calls), Revision: t.rev, Request: t.request,
	}
}
