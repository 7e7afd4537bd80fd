package lockmetrics

//go:generate go run -C ../../tools ./protogen .. api/lockmetrics/batch.proto

import (
	"context"
	"hash/maphash"
	"sort"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/router/peercall"
)

const (
	// keptRounds is how many calls of Flush an end is remembered for, so that late batches find it.
	keptRounds = 4
	// maxRound bounds the ends of one round, and maxOutbox the bytes of the holds that wait for Flush.
	maxRound  = 50_000
	maxOutbox = 2 << 20
	// holdOverhead is the size of a waiting hold without its key.
	holdOverhead = 64
)

// partial is the state that measures holds if nodes lack replicas. The granting node then passes a hold to a
// node with a replica, which has remembered the recent ends.
type partial struct {
	// route returns the node that should measure the holds of a key, or 0 for this one.
	route func(key string) uint64
	// outbox has the holds for other nodes.
	outbox      []outgoing
	outboxBytes int
	// rounds are newest first.
	rounds [keptRounds]round
}

type outgoing struct {
	hold

	node  uint64
	lease int64
	key   string
}

// round is what happened between two calls of Flush.
type round struct {
	size int
	// ends are the removals of leased keys in revision order.
	ends map[entry][]end
}

type end struct {
	rev int64
	at  time.Time
	// token is that of the hold that it has ended, or 0.
	token int64
}

// room returns the current round, or nil if it is full or nodes hold all shards.
func (p *partial) room() *round {
	if p == nil || p.rounds[0].size >= maxRound {
		return nil
	}
	r := &p.rounds[0]
	r.size++
	if r.ends == nil {
		r.ends = make(map[entry][]end)
	}
	return r
}

// passOn queues a hold for another node, and reports whether it is for one.
func (p *partial) passOn(lease int64, key string, h hold) bool {
	if p == nil {
		return false
	}
	node := p.route(key)
	if size := holdOverhead + len(key); node != 0 && p.outboxBytes+size <= maxOutbox {
		p.outbox, p.outboxBytes = append(p.outbox, outgoing{h, node, lease, key}), p.outboxBytes+size
	}
	return node != 0
}

// endOf returns the first recent end of an entry at or after a token, or nil.
func (p *partial) endOf(e entry, token int64) *end {
	for i := keptRounds - 1; i >= 0; i-- {
		ends := p.rounds[i].ends[e]
		if j := sort.Search(len(ends), func(j int) bool { return ends[j].rev >= token }); j < len(ends) {
			return &ends[j]
		}
	}
	return nil
}

// The request only feeds metrics.
var shareMethod = peercall.Node.Declare(47, "LockMetrics", peercall.AnyNode, (*peercall.Wire).Proto[*Batch], peercall.Nothing)

// ServePeers takes the holds that other nodes share.
func (m *Metrics) ServePeers(t *peercall.Table) { t.Serve(shareMethod, m.receive) }

// Share sends recent holds to the other nodes that need them. It must be called about once a
// second while nodes may lack replicas. route returns the node that should measure the holds of a key, or 0
// for this one; it is kept, and must not block.
func (m *Metrics) Share(ctx context.Context, peers peercall.Peers, route func(key string) uint64) {
	var sending sync.WaitGroup
	for node, b := range m.flush(route) {
		sending.Go(func() { _, _ = shareMethod.Call(ctx, peers, node, b) }) // a lost batch only lowers the counts
	}
	sending.Wait()
}

// flush returns a batch for each node that should measure some of the recent holds.
func (m *Metrics) flush(route func(key string) uint64) map[uint64]*Batch {
	m.mu.Lock()
	if m.partial == nil {
		m.partial = new(partial)
	}
	p := m.partial
	outbox := p.outbox
	copy(p.rounds[1:], p.rounds[:])
	p.route, p.rounds[0], p.outbox, p.outboxBytes = route, round{}, nil, 0
	m.mu.Unlock()

	batches := make(map[uint64]*Batch)
	for _, o := range outbox {
		if batches[o.node] == nil {
			batches[o.node] = new(Batch)
		}
		b := batches[o.node]
		b.Holds = append(b.Holds, &RemoteHold{Lease: o.lease, Key: []byte(o.key), Token: o.token, Age: int64(time.Since(o.since))})
	}
	return batches
}

// receive takes a batch from another node's Share.
func (m *Metrics) receive(_ context.Context, b *Batch) (peercall.None, error) {
	now := time.Now()
	// The mutex is released in between, because replicas need it to apply commands.
	for _, h := range b.GetHolds() {
		since, tenant := now.Add(-time.Duration(h.GetAge())), m.tenants.of(string(h.GetKey()))
		m.adopt(entry{h.GetLease(), maphash.Bytes(m.seed, h.GetKey())}, hold{h.GetToken(), since, tenant.series})
	}
	return peercall.None{}, nil
}

// adopt measures a hold that another node has granted, and that may have ended already.
func (m *Metrics) adopt(e entry, h hold) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.partial == nil {
		return
	}
	switch ended := m.partial.endOf(e, h.token); {
	case ended == nil:
		m.startLocked(e, h)
	case ended.token != h.token: // otherwise it is a retry or a reentrant grant
		ended.token = h.token
		h.measure(ended.at)
	}
}
