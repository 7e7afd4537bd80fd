package budget

import (
	"strconv"
	"testing"
)

// crowd fills a pool with one call for each of n connections of a user, and returns the grants and the waiters.
func crowd(p *pool, user string, n int) (grants []Grant, waiters []*waiter) {
	for i := range n {
		if g, w := p.enter(Client{User: user, Conn: strconv.Itoa(i)}, 1, true); w == nil {
			grants = append(grants, g)
		} else {
			waiters = append(waiters, w)
		}
	}
	return grants, waiters
}

func TestNewcomerPassesThousandsOfConnections(t *testing.T) {
	var p pool
	p.init(4, 10000)
	grants, waiters := crowd(&p, "neighbour", 5000)
	_, victim := p.enter(Client{User: "victim"}, 1, true)
	last := grants[0]
	for i, w := range append([]*waiter{victim}, waiters...) {
		if last.Release(); w.grant.n != 1 {
			t.Fatalf("waiter %d did not get the next turn", i)
		}
		last = w.grant
	}
}

func BenchmarkTurnAmongManyClients(b *testing.B) {
	var p pool
	p.init(2048, 10000)
	grants, waiters := crowd(&p, "", 10000)
	for b.Loop() {
		client := grants[0].share.client
		grants[0].Release()
		_, w := p.enter(client, 1, true)
		grants, waiters = append(grants[1:], waiters[0].grant), append(waiters[1:], w)
	}
}
