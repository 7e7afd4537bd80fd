package fence

import (
	"context"
	"sync"
)

// Guard keeps the highest token of each resource in memory. The zero value is ready to use, and a
// Guard is safe for concurrent use. It never frees the few dozen bytes that it stores per resource.
//
// After a restart, a Guard accepts any token. To stay safe across restarts, store the token with the
// data, as package fencesql does.
type Guard struct {
	mu sync.Mutex
	// resources by name, protected by mu.
	resources map[string]*resource
}

// resource is what a Guard knows of one. All of it is protected by the Guard's mu.
type resource struct {
	newest Token
	// inside counts what has entered with newest, older what has with lower tokens. Each
	// comes to an end by itself.
	inside, older int
	// drained is closed when older becomes 0; nil while nobody waits.
	drained chan struct{}
}

// Check returns a *StaleError if t is lower than the highest token seen for the resource, and
// ErrInvalid if t is not positive. Otherwise it records t. An equal token is accepted.
//
// The caller must make the check and its write atomic, for example with a mutex. Otherwise use Enter.
func (g *Guard) Check(name string, t Token) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, err := g.raiseLocked(name, t)
	return err
}

// Enter checks t like Check, then waits until all callers with lower tokens have left. The caller may
// use the resource until it calls leave. Callers with the same token run concurrently. If ctx ends
// first, Enter returns its cause and t stays recorded.
func (g *Guard) Enter(ctx context.Context, name string, t Token) (leave func(), err error) {
	for {
		r, wait, err := g.tryEnter(name, t)
		switch {
		case err != nil:
			return nil, err
		case wait == nil:
			return sync.OnceFunc(func() { g.leave(r, t) }), nil
		}
		select {
		case <-wait:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// tryEnter lets a caller in, or returns what is closed when those with lower tokens have
// left.
func (g *Guard) tryEnter(name string, t Token) (r *resource, wait <-chan struct{}, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if r, err = g.raiseLocked(name, t); err != nil {
		return nil, nil, err
	}
	if r.older == 0 {
		r.inside++
		return r, nil, nil
	}
	if r.drained == nil {
		r.drained = make(chan struct{})
	}
	return r, r.drained, nil
}

// raiseLocked takes note of a token. g.mu must be held.
func (g *Guard) raiseLocked(name string, t Token) (*resource, error) {
	if err := t.Valid(); err != nil {
		return nil, err
	}
	r := g.resources[name]
	switch {
	case r == nil:
		r = &resource{newest: t}
		if g.resources == nil {
			g.resources = make(map[string]*resource)
		}
		g.resources[name] = r
	case t < r.newest:
		return nil, &StaleError{Resource: name, Token: t, Newest: r.newest}
	case t > r.newest:
		r.newest, r.older, r.inside = t, r.older+r.inside, 0
	}
	return r, nil
}

// leave lets go of a resource that was entered with a token.
func (g *Guard) leave(r *resource, t Token) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if r.newest == t {
		r.inside--
		return
	}
	r.older--
	if r.older == 0 && r.drained != nil {
		close(r.drained)
		r.drained = nil
	}
}
