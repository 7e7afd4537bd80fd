package lockmetrics

//go:generate go run -C ../../tools ./protogen .. api/lockmetrics/batch.proto

import (
	"context"
	"hash/maphash"
	"maps"
	"sort"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/router/peercall"
)

const (
	// keptRounds is how many calls of Flush an end or an expiry is remembered for, so that late batches find it.
	keptRounds = 4
	// maxRound bounds the ends and the expiries of one round, and maxOutbox the bytes of the holds that wait for Flush.
	maxRound  = 50_000
	maxOutbox = 2 << 20
	// holdOverhead is the size of a waiting hold without its key.
	holdOverhead = 64
	// expirySlack allows for the latency of a batch: a hold that ended so long before its lease seems to have
	// expired has ended by that expiry.
	expirySlack = 100 * time.Millisecond
)

// partial is the state that measures holds if nodes lack replicas. The granting node then passes a hold to a
// node with a replica, which has remembered the recent ends.
type partial struct {
	// route returns the node that should measure the holds of a key, or 0 for this one.
	route func(key string) uint64
	// outbox has the holds for other nodes, and expiries those that all nodes must learn of.
	outbox      []outgoing
	outboxBytes int
	expiries    []int64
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
	// ends are the removals of leased keys in revision order, and measured the ends of this node's holds by lease.
	ends     map[entry][]end
	measured map[int64][]time.Time
	expired  map[int64]time.Time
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
		r.ends, r.measured, r.expired = make(map[entry][]end), make(map[int64][]time.Time), make(map[int64]time.Time)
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

// expiredAt returns when a lease expired, if that was recently.
func (p *partial) expiredAt(lease int64) (time.Time, bool) {
	for i := range p.rounds {
		if at, ok := p.rounds[i].expired[lease]; ok {
			return at, true
		}
	}
	return time.Time{}, false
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

// ServePeers takes the holds and expiries that other nodes share.
func (m *Metrics) ServePeers(t *peercall.Table) { t.Serve(shareMethod, m.receive) }

// Share sends recent holds and expiries to the other nodes that need them. It must be called about once a
// second while nodes may lack replicas. route returns the node that should measure the holds of a key, or 0
// for this one; it is kept, and must not block.
func (m *Metrics) Share(ctx context.Context, peers peercall.Peers, route func(key string) uint64) {
	var sending sync.WaitGroup
	for node, b := range m.flush(peers.Others(), route) {
		sending.Go(func() { _, _ = shareMethod.Call(ctx, peers, node, b) }) // a lost batch only lowers the counts
	}
	sending.Wait()
}

// flush returns a batch for each of the other nodes that needs one.
func (m *Metrics) flush(others []uint64, route func(key string) uint64) map[uint64]*Batch {
	batches := make(map[uint64]*Batch, len(others))
	m.mu.Lock()
	if m.partial == nil {
		m.partial = new(partial)
	}
	p := m.partial
	var expiries []*Expiry
	for _, lease := range p.expiries {
		expiries = append(expiries, &Expiry{Lease: lease, Age: int64(time.Since(p.rounds[0].expired[lease]))})
	}
	outbox := p.outbox
	copy(p.rounds[1:], p.rounds[:])
	p.route, p.rounds[0], p.outbox, p.outboxBytes, p.expiries = route, round{}, nil, 0, nil
	m.mu.Unlock()

	for _, node := range others {
		batches[node] = &Batch{Expiries: expiries}
	}
	for _, o := range outbox {
		if b := batches[o.node]; b != nil {
			b.Holds = append(b.Holds, &RemoteHold{Lease: o.lease, Key: []byte(o.key), Token: o.token, Age: int64(time.Since(o.since))})
		}
	}
	maps.DeleteFunc(batches, func(_ uint64, b *Batch) bool { return len(b.Holds) == 0 && len(b.Expiries) == 0 })
	return batches
}

// receive takes a batch from another node's Share.
func (m *Metrics) receive(_ context.Context, b *Batch) (peercall.None, error) {
	now := time.Now()
	// The mutex is released in between, because replicas need it to apply commands.
	for _, h := range b.GetHolds() {
		m.adopt(entry{h.GetLease(), maphash.Bytes(m.seed, h.GetKey())}, hold{h.GetToken(), now.Add(-time.Duration(h.GetAge()))})
	}
	for _, e := range b.GetExpiries() {
		m.mu.Lock()
		m.expireLocked(e.GetLease(), now.Add(-time.Duration(e.GetAge())))
		m.mu.Unlock()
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
	last := time.Now()
	if ended := m.partial.endOf(e, h.token); ended == nil {
		if !m.startLocked(e, h) {
			return
		}
	} else {
		if ended.token == h.token {
			return // a retry or a reentrant grant
		}
		ended.token, last = h.token, ended.at
		m.measureLocked(e.lease, h, last)
	}
	if at, ok := m.partial.expiredAt(e.lease); ok && last.After(at.Add(-expirySlack)) {
		m.expiries.Inc()
	}
}

// expireLocked counts the holds that a lease had when it expired, and reports whether that is news.
func (m *Metrics) expireLocked(lease int64, at time.Time) bool {
	count := m.perLease[lease]
	if p := m.partial; p != nil {
		if _, known := p.expiredAt(lease); known {
			return false
		}
		for i := range p.rounds {
			for _, ended := range p.rounds[i].measured[lease] {
				if ended.After(at.Add(-expirySlack)) {
					count++
				}
			}
		}
	}
	m.expiries.Add(float64(count))
	r := m.partial.room()
	if r != nil {
		r.expired[lease] = at
	}
	return r != nil
}
