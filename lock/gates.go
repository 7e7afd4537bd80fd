package lock

import (
	"context"
	"sync"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// gates are FIFO semaphores by key, each of which exists only while it is used. The zero value is ready.
type gates[K comparable] struct {
	mu   sync.Mutex
	open map[K]*gate
}

type gate struct {
	slots chan struct{}
	// users counts the callers that have or await a slot.
	users int
}

// enter waits for one of a key's slots, whose number must be the same in all calls. The caller must call leave.
func (gs *gates[K]) enter(ctx context.Context, key K, slots int) (leave func(), err error) {
	gs.mu.Lock()
	g := gs.open[key]
	if g == nil {
		if gs.open == nil {
			gs.open = make(map[K]*gate)
		}
		g = &gate{slots: make(chan struct{}, slots)}
		gs.open[key] = g
	}
	g.users++
	gs.mu.Unlock()
	forget := func() {
		gs.mu.Lock()
		defer gs.mu.Unlock()
		g.users--
		if g.users == 0 {
			delete(gs.open, key)
		}
	}
	select {
	case g.slots <- struct{}{}:
		return func() {
			<-g.slots
			forget()
		}, nil
	case <-ctx.Done():
		forget()
		return nil, context.Cause(ctx)
	}
}

// fairGates are gates by name, of whose slots one client can have or await only 3/4. The zero value is ready.
type fairGates struct {
	clients gates[clientGate]
	names   gates[string]
}

type clientGate struct {
	name   string
	client budget.Client
}

// enter is gates.enter for the client of ctx.
func (gs *fairGates) enter(ctx context.Context, name string, slots int) (leave func(), err error) {
	leaveClient, err := gs.clients.enter(ctx, clientGate{name, budget.ClientOf(ctx).Account()}, slots*3/4)
	if err != nil {
		return nil, err
	}
	leaveName, err := gs.names.enter(ctx, name, slots)
	if err != nil {
		leaveClient()
		return nil, err
	}
	return func() {
		leaveName()
		leaveClient()
	}, nil
}
