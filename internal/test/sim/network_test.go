package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	raftpb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/peer"
)

// link is a direction between two nodes.
type link struct{ from, to uint64 }

// faults are how often things go wrong, in thousandths.
type faults struct {
	// lose, repeat and reorder are for Raft's messages. Those that are repeated or
	// reordered come up to late behind.
	lose, repeat, reorder int
	late                  time.Duration
	// loseCall is for calls that don't arrive, loseAnswer for answers to calls that
	// were carried out, slow for calls and answers that come late.
	loseCall, loseAnswer, slow int
}

// fate is what a test decides on one message of Raft.
type fate struct {
	lose   bool
	repeat int
	// delay comes on top of the network's; what follows waits for it.
	delay time.Duration
}

// network carries everything between nodes.
type network struct {
	mu  sync.Mutex
	rnd *rand.Rand
	// ends are the hosts that listen.
	ends map[endpoint]*transport
	// cut links carry nothing; deaf ones nothing of Raft. Both by direction.
	cut, deaf map[link]bool
	faults    faults
	// far is how much longer every way is than usual.
	far time.Duration
	// slow is the extra delay of single links.
	slow map[link]time.Duration
	// silentUntil is when callers notice that a call was lost. Afterwards they notice at once.
	silentUntil time.Time
	// decide says what becomes of a message; nil lets all pass.
	decide func(l link, system bool, m *raftpb.Message) fate
	// snapshots counts the parts of snapshots that have arrived.
	snapshots int
}

func newNetwork(rnd *rand.Rand) *network {
	return &network{rnd: rnd, ends: make(map[endpoint]*transport), cut: make(map[link]bool), deaf: make(map[link]bool)}
}

func (n *network) setFaults(f faults) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = f
}

// setFar makes every way longer.
func (n *network) setFar(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.far = d
}

func (n *network) setLinks(slow map[link]time.Duration, silentUntil time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.slow, n.silentUntil = slow, silentUntil
}

func (n *network) setDecide(f func(l link, system bool, m *raftpb.Message) fate) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.decide = f
}

// sever cuts links, in the direction given.
func (n *network) sever(links ...link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range links {
		n.cut[l] = true
	}
}

// deafen keeps Raft's messages, and no calls, from the links.
func (n *network) deafen(links ...link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range links {
		n.deaf[l] = true
	}
}

// heal makes all links work.
func (n *network) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	clear(n.deaf)
}

// around returns the links to and from a node.
func around(id uint64) []link {
	var links []link
	for other := uint64(1); other <= nodes; other++ {
		if other != id {
			links = append(links, link{id, other}, link{other, id})
		}
	}
	return links
}

// latency is the shortest way between two nodes.
const latency = 100 * time.Microsecond

// way returns how long something takes. n.mu must be held.
func (n *network) way(l link) time.Duration {
	return latency + n.far + n.slow[l] + time.Duration(n.rnd.IntN(200))*time.Microsecond
}

// happens draws whether something of a chance in thousandths happens. n.mu must be
// held.
func (n *network) happens(chance int) bool { return chance > 0 && n.rnd.IntN(1000) < chance }

// drawn is happens for callers without n.mu.
func (n *network) drawn(chance func(faults) int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.happens(chance(n.faults))
}

// dawdle returns how much longer than usual a call or an answer takes.
func (n *network) dawdle() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.happens(n.faults.slow) {
		return 0
	}
	return time.Duration(n.rnd.Int64N(int64(n.faults.late)))
}

func (n *network) passes(l link) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.cut[l]
}

// connects reports whether the link between two nodes works in both directions.
func (n *network) connects(a, b uint64) bool { return n.passes(link{a, b}) && n.passes(link{b, a}) }

// parcel is messages on their way.
type parcel struct {
	data []byte
	at   time.Time
}

// endpoint names a Raft host.
type endpoint struct {
	node   uint64
	system bool
}

// transport is one host's end of the network, a peer.HostWire.
type transport struct {
	net *network
	p   *process
	endpoint
	// dead is set when the host's process has died.
	dead    *atomic.Bool
	message func(from uint64, frame []byte)
	chunk   func(from uint64, frame []byte) bool
	ctx     context.Context
	cancel  context.CancelFunc
	// wg counts the host's senders and the deliveries to it.
	wg sync.WaitGroup
}

func (t *transport) Listen(message func(from uint64, frame []byte), chunk func(from uint64, frame []byte) bool) {
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.net.mu.Lock()
	defer t.net.mu.Unlock()
	t.message, t.chunk = message, chunk
	t.net.ends[t.endpoint] = t
}

func (t *transport) StopListening() {
	t.net.mu.Lock()
	if t.net.ends[t.endpoint] == t {
		delete(t.net.ends, t.endpoint)
	}
	t.net.mu.Unlock()
	t.cancel()
	t.wg.Wait()
}

// deliver calls fn with the host that listens at an address now, and reports whether that host accepted the delivery.
// As on the real wires, its StopListening waits for fn.
func (n *network) deliver(from *transport, address endpoint, fn func(to *transport) bool) bool {
	n.mu.Lock()
	to := n.ends[address]
	if to != nil {
		to.wg.Add(1)
		defer to.wg.Done()
	}
	n.mu.Unlock()
	return to != nil && !to.dead.Load() && letIn(from.p, to.p) && fn(to)
}

// arrive delivers a parcel.
func (n *network) arrive(from *transport, address endpoint, data []byte) {
	n.deliver(from, address, func(to *transport) bool {
		to.message(from.node, data)
		return true
	})
}

func (t *transport) Connect(_ context.Context, node uint64) (peer.Sender, error) {
	if t.dead.Load() {
		return nil, errCut
	}
	c := &connection{t: t, to: endpoint{node, t.system}, queue: make(chan parcel, 4096), closed: make(chan struct{})}
	t.wg.Go(c.run)
	return c, nil
}

// connection carries messages in order, but for those that the network reorders.
type connection struct {
	t      *transport
	to     endpoint
	queue  chan parcel
	closed chan struct{}
	// at is when the last parcel arrives.
	at time.Time
}

func (c *connection) Close() { close(c.closed) }

func (c *connection) run() {
	for {
		select {
		case p := <-c.queue:
			time.Sleep(time.Until(p.at))
			c.t.net.arrive(c.t, c.to, p.data)
		case <-c.closed:
			return
		case <-c.t.ctx.Done():
			return
		}
	}
}

func (c *connection) Send(frame []byte) error {
	if c.t.dead.Load() {
		return nil
	}
	var b raftpb.MessageBatch
	raftpb.MustUnmarshal(&b, frame)
	n := c.t.net
	n.mu.Lock()
	defer n.mu.Unlock()
	l := link{c.t.node, c.to.node}
	c.t.p.node.c.meter.Load().frame(l, c.t.system, &b, len(frame))
	if n.cut[l] || n.deaf[l] {
		return nil
	}
	var kept []raftpb.Message
	var delay time.Duration
	for i := range b.Requests {
		m := b.Requests[i]
		var f fate
		if n.decide != nil {
			f = n.decide(l, c.t.system, &m)
		}
		if f.lose || n.happens(n.faults.lose) {
			continue
		}
		delay = max(delay, f.delay)
		if n.happens(n.faults.repeat) {
			c.later(b, m)
		}
		if n.happens(n.faults.reorder) {
			c.later(b, m)
			continue
		}
		for range f.repeat + 1 {
			kept = append(kept, m)
		}
	}
	if len(kept) == 0 {
		return nil
	}
	b.Requests = kept
	if at := time.Now().Add(n.way(l) + delay); at.After(c.at) {
		c.at = at
	}
	select {
	case c.queue <- parcel{raftpb.MustMarshal(&b), c.at}:
	default: // full, as a socket's buffer may be
	}
	return nil
}

// inspect shows a frame to the monitor and removes the stopped shard's messages, whatever route the frame takes.
func (c *cluster) inspect(frame []byte) []byte {
	stopped := c.stopped.Load()
	if c.monitor == nil && stopped == 0 {
		return frame
	}
	var b raftpb.MessageBatch
	raftpb.MustUnmarshal(&b, frame)
	if c.monitor != nil {
		c.monitor.sent(&b)
	}
	b.Requests = slices.DeleteFunc(b.Requests, func(m raftpb.Message) bool { return m.ShardID == stopped })
	return raftpb.MustMarshal(&b)
}

// later sends one message of a batch apart, behind others. The network's mu must be
// held.
func (c *connection) later(b raftpb.MessageBatch, m raftpb.Message) {
	b.Requests = []raftpb.Message{m}
	data := raftpb.MustMarshal(&b)
	delay := latency + time.Duration(c.t.net.rnd.Int64N(int64(max(c.t.net.faults.late, 1))))
	c.t.wg.Go(func() {
		select {
		case <-time.After(delay):
			c.t.net.arrive(c.t, c.to, data)
		case <-c.t.ctx.Done():
		}
	})
}

var errCut = errors.New("sim: the link is cut")

func (t *transport) ConnectSnapshot(_ context.Context, node uint64) (peer.Sender, error) {
	return &snapshotConnection{t, endpoint{node, t.system}}, nil
}

// snapshotConnection carries the chunks of a snapshot one by one.
type snapshotConnection struct {
	t  *transport
	to endpoint
}

func (*snapshotConnection) Close() {}

func (c *snapshotConnection) Send(part []byte) error {
	n := c.t.net
	n.mu.Lock()
	l := link{c.t.node, c.to.node}
	lost := n.cut[l] || n.deaf[l] || c.t.dead.Load()
	way := n.way(l)
	n.mu.Unlock()
	if lost {
		return errCut
	}
	time.Sleep(way)
	n.mu.Lock()
	n.snapshots++
	n.mu.Unlock()
	if !n.deliver(c.t, c.to, func(to *transport) bool { return to.chunk(c.t.node, part) }) {
		return errCut
	}
	return nil
}

// begun returns how many snapshots were begun.
func (n *network) begun() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.snapshots
}

func TestStopListeningAwaitsADelivery(t *testing.T) {
	bubble(t, func(c *cluster) {
		from := &transport{net: c.net, p: c.node(1), dead: new(atomic.Bool)}
		to := &transport{net: c.net, p: c.node(2), dead: new(atomic.Bool), node: 99}
		var handled atomic.Bool
		to.Listen(func(uint64, []byte) {
			time.Sleep(time.Second)
			handled.Store(true)
		}, nil)
		c.wg.Go(func() { c.net.arrive(from, to.endpoint, nil) })
		time.Sleep(time.Millisecond)
		if to.StopListening(); !handled.Load() {
			c.tb.Error("the host may close while it handles a message")
		}
	})
}
