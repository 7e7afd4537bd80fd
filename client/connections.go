package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/latchkey-db/latchkey/internal/client/callstream"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

const (
	// redialSpacing is the least time between two dials of an endpoint. After a dial has connected, it is
	// redialPause: the network works then, and more connections would only add to the cluster's load.
	redialSpacing = 100 * time.Millisecond
	redialPause   = time.Second
	// drainTime is how long an unused connection stays open.
	drainTime = 10 * time.Second
)

// connections chooses the connection for the requests of all Clients of one etcd client.
//
// That is normally etcd's own. But gRPC does not notice a connection that has died silently, waits 20 s for
// a dial that gets no response, and backs off for up to two minutes. So if requests stall, connections dials
// the endpoints again, and uses the first spare connection that reaches a quorum until etcd's own works again.
//
// Its goroutines and connections end when etcd is closed.
type connections struct {
	etcd *clientv3.Client
	own  *grpc.ClientConn
	// alive ends with ErrClosed when etcd is closed.
	alive context.Context //nolint:containedctx // etcd's lifetime
	// current is own or a spare. It changes with mu held.
	current atomic.Pointer[grpc.ClientConn]
	// progress counts the responses on the current connection, and its changes.
	progress atomic.Uint64
	// proxied is set once a response has named an HTTP server. Latchkey and etcd send no such header.
	proxied atomic.Bool
	// reached is set once the cluster has responded, and hasLocks once its lock service has.
	reached, hasLocks atomic.Bool

	lanes   lanes
	latency hedge.Latency
	// suspend is shared, because a program may create a Client for each session.
	suspend suspendCheck
	// streams are the lock streams of the Clients without routing, and hinted those of the others.
	streams, hinted *callstream.Transport

	// mu protects the remaining fields.
	mu sync.Mutex
	// spare is nil while own is current.
	spare     *extraConn
	lastReset time.Time
	dials     map[string]*dials
	// recovering is set while awaitOwn runs.
	recovering bool
}

// allConnections maps each open *clientv3.Client to its *connections. Programs may create any number of
// Clients, which all compete for the streams of one connection.
var allConnections sync.Map

func connectionsOf(etcd *clientv3.Client) *connections {
	alive, end := context.WithCancelCause(context.Background())
	cs := &connections{etcd: etcd, own: etcd.ActiveConnection(), alive: alive, suspend: suspendCheck{clock: systemClock}, dials: make(map[string]*dials)}
	cs.lanes.conns, cs.streams, cs.hinted = cs, cs.newTransport(alive, nil), cs.newTransport(leaderhint.Ask(alive), nil)
	cs.current.Store(cs.own)
	found, loaded := allConnections.LoadOrStore(etcd, cs)
	if loaded {
		end(nil)
		cs, _ = found.(*connections)
		return cs
	}
	context.AfterFunc(etcd.Ctx(), func() {
		// That context also ends with clientv3.Config.Context, which leaves the connection usable.
		for cs.own != nil {
			state := cs.own.GetState()
			if state == connectivity.Shutdown {
				break
			}
			cs.own.WaitForStateChange(alive, state)
		}
		allConnections.Delete(etcd)
		end(ErrClosed)
	})
	return cs
}

// redial looks for a working connection in the background. Without spares, it only ends gRPC's backoff.
func (cs *connections) redial(spares, urgent bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.alive.Err() != nil {
		return
	}
	if time.Since(cs.lastReset) >= redialSpacing {
		cs.lastReset = time.Now()
		cs.own.ResetConnectBackoff()
	}
	if !spares {
		return
	}
	recent := make(map[string]*dials)
	for _, endpoint := range cs.etcd.Endpoints() {
		d := cs.dials[endpoint]
		if d == nil {
			d = new(dials)
		}
		if recent[endpoint] = d; time.Since(d.connected) < redialPause {
			continue
		}
		progress := cs.progress.Load()
		d.start(cs.alive, endpoint, urgent, func(ctx context.Context) { cs.trySpare(ctx, endpoint, d, progress) })
	}
	cs.dials = recent
}

// trySpare dials an endpoint, and makes that the current connection if it works and progress is unchanged.
func (cs *connections) trySpare(ctx context.Context, endpoint string, d *dials, progress uint64) {
	spare, err := cs.dial(endpoint)
	if err != nil {
		return
	}
	works := spare.connect(ctx)
	if works {
		cs.mu.Lock()
		d.connected = time.Now()
		cs.mu.Unlock()
		works = reachesQuorum(ctx, spare.ClientConn)
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !works || cs.progress.Load() != progress {
		spare.close()
		return
	}
	cs.switchLocked(spare)
	for _, d := range cs.dials {
		d.cancel()
	}
	if !cs.recovering {
		cs.recovering = true
		go cs.awaitOwn()
	}
}

// switchLocked makes a spare the current connection, or etcd's own if spare is nil.
func (cs *connections) switchLocked(spare *extraConn) {
	if cs.spare != nil {
		time.AfterFunc(drainTime, cs.spare.close)
	}
	if cs.spare = spare; spare != nil {
		cs.current.Store(spare.ClientConn)
	} else {
		cs.current.Store(cs.own)
	}
	cs.progress.Add(1)
}

// awaitOwn returns to etcd's own connection when that works again.
func (cs *connections) awaitOwn() {
	for sleep(cs.alive, redialPause) == nil {
		ctx, cancel := context.WithTimeout(cs.alive, probeTimeout)
		works := reachesQuorum(ctx, cs.own)
		cancel()
		if works {
			break
		}
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.switchLocked(nil)
	cs.recovering = false
}

// reachesQuorum reports whether a connection leads to a member that can serve requests.
func reachesQuorum(ctx context.Context, conn *grpc.ClientConn) bool {
	resp, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	return ctx.Err() == nil && !hedge.Transient(err) && !foreign(resp, err)
}

// extraConn is a further connection with the settings of an etcd client. Closing that client closes it.
type extraConn struct {
	*grpc.ClientConn

	stop func() bool
}

func (cs *connections) dial(endpoint string) (*extraConn, error) {
	conn, err := cs.etcd.Dial(endpoint)
	if err != nil {
		return nil, err
	}
	return &extraConn{conn, context.AfterFunc(cs.alive, func() { _ = conn.Close() })}, nil
}

func (c *extraConn) close() {
	c.stop()
	_ = c.Close() // fails only if it is closed
}

// connect reports whether the first attempt to connect succeeds.
func (c *extraConn) connect(ctx context.Context) bool {
	c.Connect()
	state := c.GetState()
	for (state == connectivity.Idle || state == connectivity.Connecting) && c.WaitForStateChange(ctx, state) {
		state = c.GetState()
	}
	return state == connectivity.Ready
}
