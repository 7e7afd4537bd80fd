package lock

import (
	"context"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/deadlock"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// Bounds of a report of waits. Omitted waits are reported as one wait that may end, and omitted entries as not blocking,
// so that truncation never shows a false deadlock.
const (
	// maxWaits is the number of waits per client that a node reports.
	maxWaits = 16
	// maxBefore is the number of blocking entries that are reported per wait, oldest first.
	maxBefore = 128
	// maxResponse bounds the bytes of names and keys in a response, not counting those of its last client.
	maxResponse = 4 << 20
)

// addWaiter registers a waiter that has a client ID, and starts deadlock detection if necessary. mu must be held.
func (s *Service) addWaiter(w *waiter) {
	if w.client == "" {
		return
	}
	w.tr.named++
	s.clients[w.client] = append(s.clients[w.client], w)
	if !s.detecting {
		s.detecting = true
		s.life.Go(func(context.Context) { s.detectDeadlocks() })
	}
}

// removeWaiter undoes addWaiter. mu must be held.
func (s *Service) removeWaiter(w *waiter) {
	if w.client == "" {
		return
	}
	w.tr.named--
	if w.tr.named == 0 {
		w.tr.seen = false
	}
	rest := slices.DeleteFunc(s.clients[w.client], func(o *waiter) bool { return o == w })
	s.clients[w.client] = rest
	if len(rest) == 0 {
		delete(s.clients, w.client)
	}
}

// waitersOf returns the waiters of a client on this node.
func (s *Service) waitersOf(client string) []*waiter {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.clients[client])
}

// Waits returns the waits of clients in calls on this node. The result may be stale, so a caller that relies on it must
// confirm that the entries exist.
func (s *Service) Waits(clients []string) []deadlock.Wait {
	var all []deadlock.Wait
	size := 0
	for _, client := range clients {
		waiters := s.waitersOf(client)
		if len(waiters) > maxWaits || len(waiters) > 0 && size > maxResponse {
			all = append(all, deadlock.Wait{Client: client})
			continue
		}
		for _, w := range waiters {
			wait := w.tr.wait(w)
			all = append(all, wait)
			size += bytesOf(&wait)
		}
	}
	return all
}

func bytesOf(w *deadlock.Wait) int {
	size := len(w.Key) + len(w.Client) + len(w.Lock)
	for _, b := range w.Before {
		size += len(b.Key) + len(b.Client)
	}
	return size
}

// wait returns a waiter's wait. Nothing blocks it if its turn has come or the queue is unknown.
func (tr *tracker) wait(w *waiter) deadlock.Wait {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	wait := deadlock.Wait{
		Key: w.key, Created: w.created, Client: w.client, Lock: strings.TrimSuffix(tr.prefix, "/"), Calls: []string{w.attempt},
	}
	if tr.queue == nil {
		return wait
	}
	if e := tr.queue.Get(w.key); e != nil && e.Created == w.created {
		wait.Room, wait.Before = e.Room(), tr.before(e)
	}
	return wait
}

// before returns the entries that block a waiter. If it is incompatible with the holders, it returns only those, because
// all other waiters wait for them too. mu must be held.
func (tr *tracker) before(e *queue.Key) (all []deadlock.Before) {
	first := tr.queue.First()
	for k := first; k != e && len(all) < maxBefore && (k.Holds || e.Compatible(first)); k = k.Next() {
		b := deadlock.Before{Key: k.Name, Created: k.Created, Client: k.Client}
		if k.Compatible(e) {
			b.Permits = k.Permits
		}
		if k.Client != "" && (b.Permits > 0 || !k.Compatible(e)) {
			all = append(all, b)
		}
	}
	return all
}

// blockingClients returns up to maxAsked holders of the queues that have had local waiters since its previous call.
// waiting is false if no waiter has a client ID, and the caller must then stop deadlock detection.
func (s *Service) blockingClients() (clients []string, waiting bool) {
	var trackers []*tracker
	s.mu.Lock()
	s.detecting = len(s.clients) > 0
	waiting = s.detecting
	// The order is random, so that trackers beyond the bound are examined another time.
	for _, tr := range s.tracked {
		if tr.seen {
			trackers = append(trackers, tr)
		}
		tr.seen = tr.named > 0
	}
	s.mu.Unlock()
	known := make(map[string]bool)
	for _, tr := range trackers {
		for _, client := range tr.ahead() {
			if !known[client] && len(clients) < maxAsked {
				known[client] = true
				clients = append(clients, client)
			}
		}
	}
	return clients, waiting
}

// ahead returns the clients of the holders. A wait is blocked for ever only if one of the holders stays, so a search from
// them finds every deadlock.
func (tr *tracker) ahead() (clients []string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.queue == nil {
		return nil
	}
	for k := tr.queue.First(); k != nil && k.Holds && len(clients) < maxBefore; k = k.Next() {
		if k.Client != "" {
			clients = append(clients, k.Client)
		}
	}
	return clients
}
