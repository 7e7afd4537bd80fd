package lock

import (
	"context"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/deadlock"
)

// Bounds of a search. Clients beyond them are not known to wait.
const (
	// maxAsked is the number of clients that a search queries.
	maxAsked = 1 << 14
	// maxSteps bounds the length of a chain of waiting clients.
	maxSteps = 64
)

// search collects the waits of clients, transitively.
type search struct {
	s *Service
	// nodes are the nodes that have responded to every request.
	nodes []uint64
	asked map[string]bool
	waits []deadlock.Wait
}

// search returns a search over nodes. It skips a node with an unanswered earlier request, whose waits stay unknown until
// it responds.
func (s *Service) search(nodes []uint64) *search {
	s.mu.Lock()
	defer s.mu.Unlock()
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(node uint64) bool { return s.silent[node] })
	return &search{s: s, nodes: nodes, asked: make(map[string]bool)}
}

// follow queries the waits of clients, then those of the clients that block them, until no new client is found.
func (q *search) follow(clients []string) {
	for range maxSteps {
		from := len(q.waits)
		clients = q.unasked(clients)
		if len(clients) == 0 {
			return
		}
		q.ask(clients)
		clients = nil
		for _, w := range q.waits[from:] {
			for _, b := range w.Before {
				clients = append(clients, b.Client)
			}
		}
	}
}

// unasked returns the clients that have not been queried yet, up to maxAsked in all.
func (q *search) unasked(clients []string) (rest []string) {
	for _, client := range clients {
		if !q.asked[client] && len(q.asked) < maxAsked {
			q.asked[client] = true
			rest = append(rest, client)
		}
	}
	return rest
}

// ask queries all nodes concurrently, including this one, for the waits of clients. A node that fails or exceeds
// peerTimeout is excluded from the rest of the search.
func (q *search) ask(clients []string) {
	type answer struct {
		node  uint64
		waits []deadlock.Wait
		err   error
	}
	answers := make(chan answer, len(q.nodes))
	for _, node := range q.nodes {
		q.s.asking(node, true)
		q.s.life.Go(func(ctx context.Context) {
			waits, err := waitsMethod.Call(ctx, q.s.peers, node, clients)
			q.s.asking(node, false)
			answers <- answer{node, waits, err}
		})
	}
	q.waits = append(q.waits, q.s.Waits(clients)...)
	late := time.NewTimer(q.s.peerTimeout)
	defer late.Stop()
	var answered []uint64
	for range q.nodes {
		select {
		case a := <-answers:
			if a.err == nil {
				answered = append(answered, a.node)
				q.waits = append(q.waits, a.waits...)
			}
			continue
		case <-late.C:
		case <-q.s.life.Context().Done():
		}
		break
	}
	q.nodes = answered
}

// asking records whether a request to a node is in flight.
func (s *Service) asking(node uint64, asked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if asked {
		s.silent[node] = true
	} else {
		delete(s.silent, node)
	}
}
