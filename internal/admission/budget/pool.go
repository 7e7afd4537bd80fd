package budget

import (
	"cmp"
	"container/list"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// heldPerFree is how many units a connection may hold for each one that it leaves free.
	heldPerFree = 3
	// othersPart is the part of a pool that one user must leave to others.
	othersPart = 8
	// lightPart is the part of a pool up to which a client may overtake a large request that waits for room.
	lightPart = 16
	// maxSpare bounds the shares that are kept for reuse.
	maxSpare = 64
	// shortlist is how many waiting clients compete for a turn. Comparing thousands at each release would take longer
	// than their calls.
	shortlist = 64
)

// pool is the capacity and the queue for one urgency.
type pool struct {
	limit    int64
	maxQueue int
	// waited is the total waiting time in nanoseconds.
	waited atomic.Int64

	// mu protects the following fields, and all shares and waiters.
	mu   sync.Mutex
	used int64
	// shares has the clients that hold or wait, and users the totals of their users.
	shares map[Client]*share
	users  map[string]*load
	spare  []*share
	// waiting has the shares with a waiter, and queued counts the waiters.
	waiting []*share
	queued  int
	// unsorted counts the moves since waiting was sorted. It stays in the order of turns, except that a change of a
	// user's total does not move the user's other connections.
	unsorted int
	// clock numbers the turns.
	clock           uint64
	waits, refusals uint64
}

// load is the use of a pool by a client or a user.
type load struct {
	held   int64
	queued int
	// turn is the pool's clock at the last grant, or at the arrival.
	turn uint64
}

// share is a client's state in a pool.
type share struct {
	load

	pool   *pool
	client Client
	// account is the user's load, or the embedded one if there is no user.
	account *load
	// queue has the client's waiters, oldest first.
	queue list.List
}

// waiter is a call of Acquire. grant and err are set before done is closed.
type waiter struct {
	share *share
	n     int64
	// at is nil once the waiter has left the queue.
	at    *list.Element
	done  chan struct{}
	grant Grant
	err   error
}

func (p *pool) init(limit int64, maxQueue int) {
	p.limit, p.maxQueue, p.shares, p.users = limit, maxQueue, make(map[Client]*share), make(map[string]*load)
}

// most is the most that one user can hold.
func (p *pool) most() int64 { return p.limit - p.limit/othersPart }

// enter returns a grant, or else a waiter if wait is set.
func (p *pool) enter(client Client, n int64, wait bool) (Grant, *waiter) {
	n = min(n, p.most())
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.shareOf(client)
	if h.queued == 0 && p.fits(h, n) && p.mayPass(h, n, p.starved()) {
		return p.grant(h, n), nil
	}
	if !wait {
		p.forget(h)
		return Grant{}, nil
	}
	w := &waiter{share: h, n: n, done: make(chan struct{})}
	w.at = h.queue.PushBack(w)
	h.add(0, 1)
	if h.queued == 1 {
		p.insert(h)
	}
	p.waits++
	if p.queued > p.maxQueue {
		p.refuseHeaviest()
	}
	return Grant{}, w
}

func (p *pool) shareOf(client Client) *share {
	h := p.shares[client]
	if h != nil {
		return h
	}
	if last := len(p.spare) - 1; last >= 0 {
		h, p.spare = p.spare[last], p.spare[:last]
	} else {
		h = &share{pool: p}
	}
	p.clock++
	h.client, h.account, h.turn = client, &h.load, p.clock
	if client.User != "" {
		h.account = p.users[client.User]
		if h.account == nil {
			h.account = &load{turn: p.clock}
			p.users[client.User] = h.account
		}
	}
	p.shares[client] = h
	return h
}

// forget drops a share that neither holds nor waits.
func (p *pool) forget(h *share) {
	if h.held > 0 || h.queued > 0 {
		return
	}
	delete(p.shares, h.client)
	if h.account.held == 0 && h.account.queued == 0 {
		delete(p.users, h.client.User)
	}
	if len(p.spare) < maxSpare {
		p.spare = append(p.spare, h)
	}
}

// add changes the counts of the client, its user and the pool.
func (h *share) add(held int64, queued int) {
	h.held, h.queued = h.held+held, h.queued+queued
	h.pool.used, h.pool.queued = h.pool.used+held, h.pool.queued+queued
	if a := h.account; a != &h.load {
		a.held, a.queued = a.held+held, a.queued+queued
	}
}

func waiterAt(e *list.Element) *waiter {
	w, _ := e.Value.(*waiter)
	return w
}

// before reports whether it is h's turn before other's.
func (h *share) before(other *share) bool { return h.compare(other) < 0 }

func (h *share) compare(other *share) int {
	a, b := h.account, other.account
	if a == b {
		a, b = &h.load, &other.load
	}
	if a.held != b.held {
		return cmp.Compare(a.held, b.held)
	}
	return cmp.Compare(a.turn, b.turn)
}

func (p *pool) candidates() []*share { return p.waiting[:min(len(p.waiting), shortlist)] }

func (p *pool) insert(h *share) {
	i, _ := slices.BinarySearchFunc(p.waiting, h, (*share).compare)
	p.waiting = slices.Insert(p.waiting, i, h)
}

// move puts a waiting client in its new place, or removes it if it no longer waits.
func (p *pool) move(h *share) {
	i := slices.Index(p.waiting, h)
	p.waiting = slices.Delete(p.waiting, i, i+1)
	if h.queued > 0 {
		p.insert(h)
	}
	p.unsorted++
	if p.unsorted >= shortlist && len(p.waiting) > shortlist {
		p.unsorted = 0
		slices.SortFunc(p.waiting, (*share).compare)
	}
}

// fits reports whether h may hold n more.
func (p *pool) fits(h *share, n int64) bool {
	left := p.limit - p.used - n
	if h.client.User != "" {
		left = min(left, p.most()-h.account.held-n)
	}
	return left >= 0 && (h.held == 0 || (h.held+n+heldPerFree-1)/heldPerFree <= left)
}

// starved returns the first of the waiting clients that hold nothing, or nil.
func (p *pool) starved() (first *share) {
	for _, h := range p.candidates() {
		if h.held == 0 && (first == nil || h.before(first)) {
			first = h
		}
	}
	return first
}

// mayPass reports whether h may take n ahead of a starved client. If all could, a large request would never fit.
func (p *pool) mayPass(h *share, n int64, starved *share) bool {
	return starved == nil || h.held+n <= p.limit/lightPart || !starved.before(h)
}

func (p *pool) grant(h *share, n int64) Grant {
	h.add(n, 0)
	p.clock++
	h.turn, h.account.turn = p.clock, p.clock
	return Grant{share: h, n: n}
}

func (p *pool) release(h *share, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h.add(-n, 0)
	if h.queued > 0 {
		p.move(h)
	}
	p.forget(h)
	p.dispatch()
}

// dispatch serves the waiters that fit, in turn.
func (p *pool) dispatch() {
	for p.queued > 0 && p.used < p.limit {
		var next *waiter
		starved := p.starved()
		for _, h := range p.candidates() {
			if next != nil && !h.before(next.share) {
				continue
			}
			if w := waiterAt(h.queue.Front()); p.fits(h, w.n) && p.mayPass(h, w.n, starved) {
				next = w
			}
		}
		if next == nil {
			return
		}
		next.grant = p.grant(next.share, next.n)
		p.finish(next)
	}
}

// finish takes a waiter out of the queue and wakes it.
func (p *pool) finish(w *waiter) {
	h := w.share
	h.queue.Remove(w.at)
	w.at = nil
	h.add(0, -1)
	p.move(h)
	p.forget(h)
	close(w.done)
}

// abandon ends a wait, unless it has ended. refused makes it count as a refusal.
func (p *pool) abandon(w *waiter, refused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w.at != nil {
		if refused {
			p.refusals++
		}
		p.finish(w)
		p.dispatch()
	}
}

func (p *pool) refuseHeaviest() {
	h := slices.MaxFunc(p.waiting, func(a, b *share) int {
		return cmp.Or(cmp.Compare(a.account.queued, b.account.queued), cmp.Compare(a.queued, b.queued),
			cmp.Compare(a.held, b.held), cmp.Compare(a.turn, b.turn))
	})
	w := waiterAt(h.queue.Back())
	w.err = ErrExhausted
	p.refusals++
	p.finish(w)
	p.dispatch()
}
