package budget

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// maxHeaviest bounds Usage.Heaviest.
const maxHeaviest = 5

// Usage is a snapshot of a budget.
type Usage struct {
	Name string
	// Limit is Config.Limit. Used includes urgent work, so it can be higher.
	Limit, Used int64
	// Waiting is the number of calls in the queue.
	Waiting int
	// Waits, Waited and Refusals are totals since the start.
	Waits, Refusals uint64
	Waited          time.Duration
	// Heaviest has up to five clients that hold and wait for most, heaviest first. A user's connections are added
	// up under the name of the heaviest one.
	Heaviest []ClientUsage
}

// ClientUsage is one client's part of a Usage.
type ClientUsage struct {
	Client  Client
	Held    int64
	Waiting int
}

// Usage returns a snapshot. Its cost grows with the number of active clients.
func (b *Budget) Usage() Usage {
	u := Usage{Name: b.name, Limit: b.ordinary.limit}
	var clients []ClientUsage
	for _, p := range []*pool{&b.ordinary, &b.urgent} {
		p.mu.Lock()
		u.Used, u.Waiting = u.Used+p.used, u.Waiting+p.queued
		u.Waits, u.Refusals, u.Waited = u.Waits+p.waits, u.Refusals+p.refusals, u.Waited+time.Duration(p.waited.Load())
		for _, h := range p.shares {
			clients = append(clients, ClientUsage{Client: h.client, Held: h.held, Waiting: h.queued})
		}
		p.mu.Unlock()
	}
	u.Heaviest = Heaviest(clients)
	return u
}

// Heaviest computes Usage.Heaviest from the usage of all clients, which it reorders.
func Heaviest(clients []ClientUsage) []ClientUsage {
	// A client's weight is its share of the holdings plus its share of the queue.
	held, waiting := 1.0, 1.0
	for _, c := range clients {
		held, waiting = held+float64(c.Held), waiting+float64(c.Waiting)
	}
	weight := func(c ClientUsage) float64 { return float64(c.Held)/held + float64(c.Waiting)/waiting }
	heavier := func(a, b ClientUsage) int {
		return cmp.Or(cmp.Compare(weight(b), weight(a)), cmp.Compare(a.Client.Conn, b.Client.Conn))
	}
	slices.SortFunc(clients, heavier)
	accounts := make(map[Client]ClientUsage)
	for _, c := range clients {
		if sum, ok := accounts[c.Client.Account()]; ok {
			c = ClientUsage{Client: sum.Client, Held: sum.Held + c.Held, Waiting: sum.Waiting + c.Waiting}
		}
		accounts[c.Client.Account()] = c
	}
	return slices.SortedFunc(maps.Values(accounts), heavier)[:min(len(accounts), maxHeaviest)]
}
