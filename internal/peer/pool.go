package peer

import (
	"context"
	"slices"
	"sync"
)

// pooled is an outbound stream of Raft messages.
type pooled struct {
	*channel

	// users counts the open Messages that send on it; protected by pool.mu.
	users int
}

// pool holds the outbound streams of Raft messages, and keeps the last one of each route open while it is unused.
// Followers send each other nothing until an election, and by then DNS or a certificate may prevent a new connection.
type pool struct {
	mu sync.Mutex
	// streams is protected by mu.
	streams map[route][]*pooled
}

// acquire returns the route's stream with the fewest users, or nil. shared reports whether it has another user.
func (p *pool) acquire(r route) (s *pooled, shared bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.streams[r] {
		if c.life.Context().Err() == nil && (s == nil || c.users < s.users) {
			s = c
		}
	}
	if s == nil {
		return nil, false
	}
	s.users++
	return s, s.users > 1
}

// release ends one use of a stream. It closes an unused stream if the route has another.
func (p *pool) release(r route, s *pooled) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s.users--
	if s.users == 0 && slices.ContainsFunc(p.streams[r], func(c *pooled) bool { return c != s && c.life.Context().Err() == nil }) {
		s.life.Cancel(errClosed)
	}
}

func (p *pool) has(r route) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.streams[r]) > 0
}

func (p *pool) add(r route, s *pooled) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.streams == nil {
		p.streams = make(map[route][]*pooled)
	}
	p.streams[r] = append(p.streams[r], s)
}

func (p *pool) remove(r route, s *pooled) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streams[r] = slices.DeleteFunc(p.streams[r], func(c *pooled) bool { return c == s })
	if len(p.streams[r]) == 0 {
		delete(p.streams, r)
	}
}

// closeIf closes the streams to a node that match.
func (p *pool) closeIf(node uint64, match func(*pooled) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for r, streams := range p.streams {
		if r.node != node {
			continue
		}
		for _, s := range streams {
			if match(s) {
				s.life.Cancel(errClosed)
			}
		}
	}
}

// acquireStream returns a stream that the caller must release. The caller shares a stream only if it cannot get
// its own in time.
func (m *Mesh) acquireStream(ctx context.Context, r route) (*pooled, error) {
	s, shared := m.pool.acquire(r)
	if s == nil {
		return m.openPooled(ctx, r)
	}
	if shared {
		ctx, cancel := context.WithTimeout(ctx, m.cfg.ownStream())
		defer cancel()
		if own, err := m.openPooled(ctx, r); err == nil {
			m.pool.release(r, s)
			return own, nil
		}
	}
	return s, nil
}

// openPooled adds a stream to the pool, with the caller as its user. ctx bounds only the opening.
func (m *Mesh) openPooled(ctx context.Context, r route) (*pooled, error) {
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, end)
	ch, err := m.open(life, greeting{To: r.node, Purpose: carriesMessages, Host: r.host})
	if err != nil {
		detach()
		end()
		return nil, err
	}
	s := &pooled{channel: ch, users: 1}
	m.pool.add(r, s)
	discard := func() {
		m.pool.remove(r, s)
		ch.close()
		end()
	}
	watch := func() {
		defer discard()
		_, err := ch.receive() // the peer sends only heartbeats
		ch.life.Cancel(err)
		m.logEnd(r, carriesMessages, "outbound", err)
	}
	if !detach() || !m.spawn(watch) {
		discard()
		return nil, errClosed
	}
	return s, nil
}
