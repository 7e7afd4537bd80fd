package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
)

// Group is several locks that a session holds together. It is safe for concurrent use.
type Group struct {
	// grants are sorted by name.
	grants []*Grant
	tenure *tenure
}

// AcquireAll waits until the session holds all the named locks. After an error it holds none of them.
//
// It takes the locks in the order of their names, as the lock API does, so two such calls cannot deadlock.
// It holds the earlier locks while it waits for a later one, and fails with ErrTaken if it loses one. The
// options apply to each lock, and the bounds on the hold count from the last grant.
func (s *Session) AcquireAll(ctx context.Context, names []string, opts ...Option) (*Group, error) {
	return s.acquireAll(ctx, names, true, opts)
}

// TryAcquireAll is like AcquireAll, but returns ErrNotAcquired instead of waiting.
func (s *Session) TryAcquireAll(ctx context.Context, names []string, opts ...Option) (*Group, error) {
	return s.acquireAll(ctx, names, false, opts)
}

func (s *Session) acquireAll(ctx context.Context, names []string, wait bool, opts []Option) (*Group, error) {
	sorted := slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) == 0 || len(sorted) != len(names) {
		return nil, fmt.Errorf("%w: pass at least one lock name, and each only once", ErrOption)
	}
	o, err := newOptions(opts)
	if err != nil {
		return nil, err
	}
	o.deferMinimum = len(names) > 1
	group := &Group{tenure: s.newTenure()}
	waiting, cancel := bounded(ctx, group.tenure.Context)
	defer cancel()
	for _, name := range sorted {
		g, err := s.acquireUnbounded(waiting, name, wait, &o)
		if err == nil {
			group.grants = append(group.grants, g)
			context.AfterFunc(g.context(), func() { group.tenure.cancel(g.ended()) })
			err = group.Lost()
		}
		if err == nil && len(group.grants) == len(sorted) {
			err = group.bound(waiting, s, o.hold)
		}
		if err != nil {
			_ = group.Release(ctx) // after an error, the release continues in the background
			return nil, failed(name, err)
		}
	}
	return group, nil
}

// bound starts the bounds of a group that has all its locks.
func (g *Group) bound(ctx context.Context, s *Session, h holdTimes) error {
	if h.least > 0 {
		err := each(g.grants, func(one *Grant) error { return one.startMinimum(ctx) })
		if err = cmp.Or(g.Lost(), err); err != nil {
			return err
		}
	}
	return s.bound(h, func() *held { return &g.tenure.held }, g.grants...)
}

// Grant returns the grant of one of the locks, which has its fencing token. It returns nil for another name.
func (g *Group) Grant(name string) *Grant {
	if i := slices.IndexFunc(g.grants, func(one *Grant) bool { return one.name == name }); i >= 0 {
		return g.grants[i]
	}
	return nil
}

// Context returns a context that is cancelled when any of the grants ends or the client is closed. The other locks stay
// held until Release.
func (g *Group) Context() context.Context { return &g.tenure.notice }

// Lost returns nil while all locks are held, and then the reason why the first grant ended.
func (g *Group) Lost() error {
	for _, one := range g.grants {
		if err := one.ended(); err != nil {
			g.tenure.cancel(err) // without waiting for the AfterFunc
		}
	}
	return context.Cause(g.tenure.notice.Context)
}

// Release cancels the group's context and then releases all locks, as Grant.Release does. The loss of any lock
// ends the wait for HoldAtLeast.
func (g *Group) Release(ctx context.Context) error {
	if len(g.grants) == 0 || g.grants[0].bounds == nil {
		return g.release(ctx)
	}
	return afterMinimum(ctx, g.release, g.grants...)
}

func (g *Group) release(ctx context.Context) error {
	g.tenure.cancel(ErrReleased)
	return each(g.grants, func(one *Grant) error { return one.release(ctx, ErrReleased) })
}
