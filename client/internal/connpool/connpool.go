// Package connpool is a round-robin gRPC balancer that keeps two connections, and delays the replacement of one while
// the other is open. With gRPC's own balancer, all clients of a restarted node redial it in the same second.
package connpool

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"
)

const (
	name = "latchkey_connpool"
	// wanted is the number of connections to keep.
	wanted = 2
	// spread bounds the random delay of a dial while a connection is open.
	spread = 30 * time.Second
	// stagger is the time between dials while none is open, because a dial of a frozen node does not fail.
	stagger = 500 * time.Millisecond
)

// gRPC allows a registration only during initialization.
func init() { balancer.Register(builder{}) }

// Options select the balancer. With them, ClientConn.Connect on a ready connection dials all other endpoints.
func Options() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithDisableServiceConfig(), // clientv3's resolver asks for round_robin
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig":[{"` + name + `":{}}]}`),
	}
}

type builder struct{}

// Name implements balancer.Builder.
func (builder) Name() string { return name }

// Build implements balancer.Builder.
func (builder) Build(cc balancer.ClientConn, _ balancer.BuildOptions) balancer.Balancer {
	return &pool{cc: cc}
}

type pool struct {
	cc balancer.ClientConn

	// mu protects the remaining fields and the links.
	mu sync.Mutex
	// links are in the order of their next dials. One that has failed goes last.
	links []*link
	// timer is nil unless a dial is scheduled. urgent says that no connection was open at that time.
	timer  *time.Timer
	urgent bool
}

// link is the connection to one endpoint.
type link struct {
	conn  balancer.SubConn
	addr  string
	state connectivity.State
	// err is that of the last failed dial since any link was ready.
	err error
}

// UpdateClientConnState implements balancer.Balancer.
func (p *pool) UpdateClientConnState(s balancer.ClientConnState) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.updateLocked()
	endpoints := s.ResolverState.Endpoints
	var kept []*link
	for _, l := range p.links {
		if slices.ContainsFunc(endpoints, func(e resolver.Endpoint) bool { return e.Addresses[0].Addr == l.addr }) {
			kept = append(kept, l)
		} else {
			l.conn.Shutdown()
		}
	}
	p.links = kept
	for _, i := range rand.Perm(len(endpoints)) {
		if err := p.addLocked(endpoints[i].Addresses[0]); err != nil {
			return err
		}
	}
	p.dialLocked(wanted - len(p.inLocked(connectivity.Ready)) - len(p.inLocked(connectivity.Connecting)))
	return nil
}

func (p *pool) addLocked(addr resolver.Address) (err error) {
	if slices.ContainsFunc(p.links, func(l *link) bool { return l.addr == addr.Addr }) {
		return nil
	}
	l := &link{addr: addr.Addr}
	l.conn, err = p.cc.NewSubConn([]resolver.Address{addr}, balancer.NewSubConnOptions{ //nolint:staticcheck // only passing several addresses is deprecated
		StateListener: func(s balancer.SubConnState) { p.changed(l, s) },
	})
	if err == nil {
		p.links = append(p.links, l)
	}
	return err
}

func (p *pool) changed(l *link, s balancer.SubConnState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.links, l)
	if i < 0 {
		return
	}
	if l.state != connectivity.TransientFailure { // the end of a backoff says nothing about the node
		p.links = append(slices.Delete(p.links, i, i+1), l)
	}
	l.state = s.ConnectivityState
	if l.state == connectivity.TransientFailure {
		l.err = s.ConnectionError
	}
	p.updateLocked()
}

// inLocked returns the connections that are in a state.
func (p *pool) inLocked(state connectivity.State) (conns []balancer.SubConn) {
	for _, l := range p.links {
		if l.state == state {
			conns = append(conns, l.conn)
		}
	}
	return conns
}

// dialLocked dials up to n idle links.
func (p *pool) dialLocked(n int) {
	for _, l := range p.links {
		if n > 0 && l.state == connectivity.Idle {
			l.state = connectivity.Connecting
			l.conn.Connect()
			n--
		}
	}
}

// updateLocked starts or schedules the next dial, and gives gRPC a new picker.
func (p *pool) updateLocked() {
	ready := p.inLocked(connectivity.Ready)
	if len(ready) == 0 && len(p.inLocked(connectivity.Connecting)) == 0 {
		p.dialLocked(1)
	}
	p.scheduleLocked(len(ready))
	pick, state := &picker{ready: ready, err: balancer.ErrNoSubConnAvailable}, connectivity.Connecting
	pick.next.Store(rand.Uint32())
	switch {
	case len(ready) > 0:
		state = connectivity.Ready
		for _, l := range p.links {
			l.err = nil
		}
	case len(p.links) > 0 && !slices.ContainsFunc(p.links, func(l *link) bool { return l.err == nil }):
		state, pick.err = connectivity.TransientFailure, p.links[0].err
	}
	p.cc.UpdateState(balancer.State{ConnectivityState: state, Picker: pick})
}

// scheduleLocked sets or stops the timer for the given number of ready links.
func (p *pool) scheduleLocked(ready int) {
	enough, urgent := ready >= min(wanted, len(p.links)), ready == 0
	if p.timer != nil && (enough || urgent != p.urgent) {
		p.timer.Stop()
		p.timer = nil
	}
	if enough || p.timer != nil {
		return
	}
	delay := stagger
	if !urgent {
		delay = rand.N(spread)
	}
	var timer *time.Timer
	timer = time.AfterFunc(delay, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.timer == timer {
			p.timer = nil
			p.dialLocked(1)
			p.scheduleLocked(len(p.inLocked(connectivity.Ready)))
		}
	})
	p.timer, p.urgent = timer, urgent
}

// ExitIdle dials all other endpoints, for a caller that has found the open connections unresponsive.
func (p *pool) ExitIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.inLocked(connectivity.Ready)) > 0 {
		p.dialLocked(len(p.links))
	}
}

// Close implements balancer.Balancer.
func (p *pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.links {
		l.conn.Shutdown()
	}
	p.links = nil
	p.scheduleLocked(0)
}

// ResolverError does nothing, because clientv3's resolver never fails.
func (*pool) ResolverError(error) {}

// UpdateSubConnState does nothing, because each link has a listener.
func (*pool) UpdateSubConnState(balancer.SubConn, balancer.SubConnState) {}

type picker struct {
	ready []balancer.SubConn
	// err is the result if ready is empty.
	err  error
	next atomic.Uint32
}

// Pick implements balancer.Picker.
func (p *picker) Pick(balancer.PickInfo) (balancer.PickResult, error) {
	if len(p.ready) == 0 {
		return balancer.PickResult{}, p.err
	}
	return balancer.PickResult{SubConn: p.ready[p.next.Add(1)%uint32(len(p.ready))]}, nil
}
