package client

import (
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

// A client keeps the session of a released lock for its next lock. See docs/design/session-reuse.md.

// Bounds of the idle sessions. Only a user who may not read whole shards needs more than one kind per shard and TTL.
const (
	maxIdle      = 16 << 10
	maxIdleKinds = 256
)

// sessionKind describes the locks that a reusable session can serve.
type sessionKind struct {
	span leaderhint.Span
	// asked is the TTL that the program has passed.
	asked time.Duration
}

// fresh reports whether an idle lease may be reused. Its shard's leader checkpoints it after half its TTL.
func (l sessionLease) fresh(now time.Duration) bool { return now-l.renewed < l.ttl*2/5 }

// idleLeases has the leases of ended sessions that have no key. Nothing renews or revokes them. It is safe for concurrent use.
type idleLeases struct {
	mu sync.Mutex
	// stacks are not empty, and have the most recently used lease last. Protected by mu, like count.
	stacks map[sessionKind][]sessionLease
	count  int
}

// take removes and returns a fresh lease for a lock, if there is one.
func (p *idleLeases) take(name string, ttl, now time.Duration) (_ sessionLease, found bool) {
	key := leaderhint.LockKey(name)
	p.mu.Lock()
	defer p.mu.Unlock()
	for kind, stack := range p.stacks {
		if kind.asked != ttl || !kind.span.Contains(key) {
			continue
		}
		var last sessionLease
		for !found && len(stack) > 0 {
			last, stack = stack[len(stack)-1], stack[:len(stack)-1]
			found = last.fresh(now)
		}
		p.setLocked(kind, stack)
		if found {
			return last, true
		}
	}
	return sessionLease{}, false
}

// put adds a lease with a kind. If there is no room, the lease is left to expire.
func (p *idleLeases) put(l sessionLease, now time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.fitsLocked(*l.kind) {
		for kind, stack := range p.stacks {
			p.setLocked(kind, slices.DeleteFunc(stack, func(l sessionLease) bool { return !l.fresh(now) }))
		}
	}
	if p.fitsLocked(*l.kind) {
		p.setLocked(*l.kind, append(p.stacks[*l.kind], l))
	}
}

func (p *idleLeases) fitsLocked(kind sessionKind) bool {
	return p.count < maxIdle && (len(p.stacks) < maxIdleKinds || p.stacks[kind] != nil)
}

func (p *idleLeases) setLocked(kind sessionKind, stack []sessionLease) {
	p.count += len(stack) - len(p.stacks[kind])
	switch {
	case len(stack) == 0:
		delete(p.stacks, kind)
	case p.stacks == nil:
		p.stacks = map[sessionKind][]sessionLease{kind: stack}
	default:
		p.stacks[kind] = stack
	}
}
