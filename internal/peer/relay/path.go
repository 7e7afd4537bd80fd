package relay

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	probesPerElection = 4
	// lateProbe is the number of intervals after which a probe in flight marks its route as down.
	lateProbe = 2
	// steadyProbes is the number of consecutive timely probes after which a direct link replaces a working detour.
	steadyProbes = 8
)

// route is one way to a peer.
type route struct {
	// relays are the nodes in between.
	relays []uint64
	down   atomic.Bool
	// roundTrip is the duration of the last probe, or 0 if it failed.
	roundTrip atomic.Int64

	// The fields below belong to path.run.
	probing bool
	// waited counts the intervals of the probe in flight, and timely the consecutive probes that were not late.
	waited, timely int
}

func (r *route) detour() bool { return len(r.relays) > 0 }

// probed is the outcome of a probe.
type probed struct {
	route *route
	err   error
}

// path chooses the route to one peer, and tracks the calls in flight to it.
type path struct {
	n      *Network
	node   uint64
	direct *route
	ctx    context.Context //nolint:containedctx // lives as long as the path
	stop   context.CancelFunc
	// route is the one in use. It changes under mu.
	route atomic.Pointer[route]
	// ticket is that of the peer's ledger, or 0 if it is unknown.
	ticket atomic.Uint64

	// mu protects the fields below.
	mu sync.Mutex
	// inUse ends when the route changes.
	inUse   context.Context //nolint:containedctx // lives as long as the route is in use
	replace context.CancelFunc
	next    uint64
	calls   map[uint64]*call
}

func newPath(n *Network, node uint64) *path {
	p := &path{n: n, node: node, direct: new(route), calls: make(map[uint64]*call)}
	p.ctx, p.stop = context.WithCancel(context.Background())
	p.inUse, p.replace = context.WithCancel(p.ctx)
	p.route.Store(p.direct)
	return p
}

// run probes the direct link and the route in use, and changes the route, until the path stops.
func (p *path) run() {
	ticker := time.NewTicker(max(p.n.c.Election/probesPerElection, time.Millisecond))
	defer ticker.Stop()
	outcomes, found, searching := make(chan probed), make(chan *route, 1), false
	p.tick(p.direct, outcomes)
	for {
		way := p.route.Load()
		select {
		case <-ticker.C:
			p.tick(p.direct, outcomes)
			if way.detour() {
				p.tick(way, outcomes)
			}
			if way.down.Load() && !searching {
				searching = true
				p.n.wg.Go(func() { found <- p.search() })
			}
		case o := <-outcomes:
			o.route.record(o.err)
			switch {
			case way.detour() && !p.direct.down.Load() && (way.down.Load() || p.direct.timely >= steadyProbes):
				p.use(p.direct)
			case o.route == way && o.err != nil:
				p.ticket.Store(0) // the peer may return as another process
			}
		case detour := <-found:
			searching = false
			if detour != nil && way.down.Load() {
				p.use(detour)
			}
		case <-p.ctx.Done():
			return
		}
	}
}

// tick starts a probe of a route, or counts an interval of the one in flight.
func (p *path) tick(r *route, outcomes chan<- probed) {
	if r.probing {
		r.waited++
		if r.waited >= lateProbe {
			r.down.Store(true)
		}
		return
	}
	r.probing, r.waited = true, 0
	p.n.wg.Go(func() {
		select {
		case outcomes <- probed{r, p.probe(p.ctx, r)}:
		case <-p.ctx.Done():
		}
	})
}

func (r *route) record(err error) {
	r.probing = false
	r.down.Store(err != nil)
	r.timely++
	if err != nil || r.waited >= lateProbe {
		r.timely = 0
	}
}

// probe makes one round trip, which also trims the peer's ledger and fetches its ticket.
func (p *path) probe(ctx context.Context, way *route) error {
	p.mu.Lock()
	next, open := p.next, slices.Collect(maps.Keys(p.calls))
	p.mu.Unlock()
	slices.Sort(open)
	began := time.Now()
	answer, err := p.send(ctx, way, appendList(encode(methodProbe, p.n.process, next), open))
	if err != nil {
		way.roundTrip.Store(0)
		return err
	}
	way.roundTrip.Store(int64(max(time.Since(began), time.Microsecond)))
	body, _ := result(answer, nil) // a failed probe has no ticket
	p.ticket.Store((&reader{rest: body}).number())
	return nil
}

// search returns the first detour that works, or nil.
func (p *path) search() *route {
	ctx, cancel := context.WithTimeout(p.ctx, 2*p.n.c.Election)
	defer cancel()
	var first atomic.Pointer[route]
	var trying sync.WaitGroup
	for _, via := range p.n.allPaths() {
		if via == p || via.direct.down.Load() {
			continue
		}
		trying.Go(func() {
			if way := p.tryVia(ctx, via.node); way != nil && first.CompareAndSwap(nil, way) {
				cancel()
			}
		})
	}
	trying.Wait()
	return first.Load()
}

// tryVia returns a neighbor's own route to the peer if it works from here, or nil.
func (p *path) tryVia(ctx context.Context, neighbor uint64) *route {
	body, err := result(p.n.direct.Call(ctx, neighbor, encode(methodRoute, p.node)))
	r := reader{rest: body}
	way := &route{relays: append([]uint64{neighbor}, r.list()...)}
	if err != nil || r.bad || slices.Contains(way.relays, p.n.c.Self) {
		return nil
	}
	// A peer that resumes from a pause responds on all routes at once. The second probe lets the direct link win.
	for range 2 {
		if p.probe(ctx, way) != nil {
			return nil
		}
	}
	return way
}

// current returns the route in use, and a context that ends when it changes.
func (p *path) current() (*route, context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.route.Load(), p.inUse
}

func (p *path) use(way *route) {
	p.mu.Lock()
	p.route.Store(way)
	p.replace()
	p.inUse, p.replace = context.WithCancel(p.ctx)
	p.resendLocked(way)
	p.mu.Unlock()
	node := slog.String("node", fmt.Sprintf("%x", p.node))
	if way.detour() {
		p.n.c.Log.Warn("the link to a peer is down or slow; relaying through other members", node, slog.String("via", fmt.Sprintf("%x", way.relays)))
	} else {
		p.n.c.Log.Info("using the direct link to a peer again", node)
	}
}
