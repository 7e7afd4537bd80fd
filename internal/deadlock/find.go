package deadlock

import (
	"cmp"
	"slices"
)

// Deadlock is a wait-for cycle of clients.
type Deadlock struct {
	// Cycle has their waits. Each waits for an entry of the next one's client, and the last for an entry of the first
	// one's client. The first wait is the youngest.
	Cycle []Wait
	// Proof has the waits that show why no wait of the cycle can end. Each lists only as many staying entries as it takes
	// to block it. Proof includes all waits of those entries' clients.
	Proof []Wait
}

// Find returns the deadlocks among waits: one for each wait that must be ended so that no deadlock is left. Among waits
// that are blocked only by each other, it always chooses the youngest by create revision, and puts that first in its
// cycle. A waiter that is blocked by a deadlock without being part of it is in no cycle.
func Find(waits []Wait) []Deadlock {
	g := newGraph(waits)
	var found []Deadlock
	for {
		g.settle()
		stuck := g.among()
		if stuck == nil {
			return found
		}
		d := g.deadlock(g.cycle(slices.MaxFunc(stuck, older)))
		found = append(found, d)
		g.end(d.Cycle[0].EntryRef)
	}
}

// older compares the ages of waits.
func older(a, b *wait) int {
	return cmp.Or(cmp.Compare(a.Created, b.Created), cmp.Compare(a.Key, b.Key))
}

// graph is the wait-for graph.
type graph struct {
	waits []*wait
	// clients has each client's waits. behind has, by client, the waits that have an entry of that client ahead of them.
	clients, behind map[string][]*wait
	// open has the waits that must be evaluated again.
	open []*wait
}

// wait is a Wait in the graph.
type wait struct {
	Wait

	// ends is set when the wait can end; over when it is taken to have ended.
	ends, over bool
	// number and low belong to Tarjan's search: the wait's visit number, from 1, and the lowest number that it reaches.
	number, low int
}

func newGraph(waits []Wait) *graph {
	g := &graph{clients: make(map[string][]*wait), behind: make(map[string][]*wait)}
	for _, told := range waits {
		w := &wait{Wait: told}
		g.waits = append(g.waits, w)
		g.clients[w.Client] = append(g.clients[w.Client], w)
		for _, b := range w.Before {
			g.behind[b.Client] = append(g.behind[b.Client], w)
		}
	}
	g.open = slices.Clone(g.waits)
	return g
}

// settle marks the waits that can end. The rest is the largest set of waits that block each other.
func (g *graph) settle() {
	for len(g.open) > 0 {
		w := g.open[len(g.open)-1]
		g.open = g.open[:len(g.open)-1]
		if !w.ends && len(g.blockers(w)) == 0 {
			w.ends = true
			g.open = append(g.open, g.behind[w.Client]...)
		}
	}
}

// end treats the waits of an entry as ended.
func (g *graph) end(p EntryRef) {
	for _, w := range g.waits {
		if w.EntryRef == p {
			w.ends, w.over = true, true
			g.open = append(g.open, g.behind[w.Client]...)
		}
	}
}

// blockers returns the entries that block a wait, or none if it can end. These are the conflicting entries that stay, and
// the semaphore's staying entries if together they leave too few permits.
func (g *graph) blockers(w *wait) []Before {
	permits := 0
	staying := make([]Before, 0, len(w.Before))
	for _, b := range w.Before {
		if len(g.reasons(w, b)) > 0 {
			permits += b.Permits
			staying = append(staying, b)
		}
	}
	if permits > w.Room {
		return staying
	}
	return slices.DeleteFunc(staying, func(b Before) bool { return b.Permits > 0 })
}

// reasons returns the waits of b's client that keep b in the queue ahead of w. It returns none if b may go.
func (g *graph) reasons(w *wait, b Before) (all []*wait) {
	if b.Client == w.Client {
		return nil
	}
	for _, own := range g.clients[b.Client] {
		switch {
		case own.over, own.Lock == w.Lock && own.EntryRef != b.EntryRef:
		case own.ends:
			return nil
		default:
			all = append(all, own)
		}
	}
	return all
}

// next calls fn with each wait that blocks w, and the entry through which it does.
func (g *graph) next(w *wait, fn func(*wait, Before)) {
	for _, b := range g.blockers(w) {
		for _, reason := range g.reasons(w, b) {
			fn(reason, b)
		}
	}
}

// among returns a set of waits that are all blocked by each other and by no other wait, or nil if all waits can end. Every
// wait that cannot end leads to such a set.
func (g *graph) among() []*wait {
	for _, w := range g.waits {
		w.number, w.low = 0, 0
	}
	for _, w := range g.waits {
		if !w.ends {
			t := tarjan{g: g}
			t.visit(w)
			return t.found
		}
	}
	return nil
}

// tarjan is Tarjan's search for strongly connected components. The first that it finds reaches no
// other.
type tarjan struct {
	g     *graph
	count int
	stack []*wait
	found []*wait
}

func (t *tarjan) visit(w *wait) {
	t.count++
	w.number, w.low = t.count, t.count
	t.stack = append(t.stack, w)
	t.g.next(w, func(o *wait, _ Before) {
		if t.found == nil && o.number == 0 {
			t.visit(o)
		}
		w.low = min(w.low, o.low)
	})
	if t.found == nil && w.low == w.number {
		t.found = slices.Clone(t.stack[slices.Index(t.stack, w):])
	}
}

// step is a wait on a path through the graph, and the entry through which it blocks the previous wait.
type step struct {
	*wait

	by   Before
	from *step
}

// cycle returns the shortest path from start back to itself. start must be on a cycle.
func (g *graph) cycle(start *wait) []*step {
	seen := make(map[*wait]bool)
	var last *step
	for way := []*step{{wait: start}}; last == nil; way = way[1:] {
		at := way[0]
		g.next(at.wait, func(o *wait, by Before) {
			if last != nil || seen[o] {
				return
			}
			seen[o] = true
			way = append(way, &step{o, by, at})
			if o == start {
				last = way[len(way)-1]
			}
		})
	}
	var steps []*step
	for s := last; s.from != nil; s = s.from {
		steps = append(steps, s)
	}
	slices.Reverse(steps)
	return steps
}

// deadlock returns the deadlock of a cycle, whose last step leads to the youngest.
func (g *graph) deadlock(steps []*step) Deadlock {
	var d Deadlock
	by := make(map[*wait]Before, len(steps))
	for _, s := range steps {
		by[s.from.wait] = s.by
		d.Cycle = append(d.Cycle, s.from.Wait)
	}
	open := []*wait{steps[0].from.wait}
	known := map[*wait]bool{open[0]: true}
	for ; len(open) > 0; open = open[1:] {
		w := open[0]
		shown := w.Wait
		shown.Before = g.enough(w, by)
		d.Proof = append(d.Proof, shown)
		for _, b := range shown.Before {
			for _, reason := range g.reasons(w, b) {
				if !known[reason] {
					known[reason] = true
					open = append(open, reason)
				}
			}
		}
	}
	return d
}

// enough returns just enough entries to block w. They include the entry through which the next wait of the cycle blocks
// it.
func (g *graph) enough(w *wait, by map[*wait]Before) []Before {
	blockers := g.blockers(w)
	first := 0
	if b, ok := by[w]; ok {
		first = slices.Index(blockers, b)
	} else if must := slices.IndexFunc(blockers, func(b Before) bool { return b.Permits == 0 }); must > 0 {
		first = must
	}
	chosen := []Before{blockers[first]}
	if blockers[first].Permits == 0 {
		return chosen
	}
	permits := blockers[first].Permits
	for i, b := range blockers {
		if permits > w.Room {
			break
		}
		if i != first && b.Permits > 0 {
			chosen, permits = append(chosen, b), permits+b.Permits
		}
	}
	return chosen
}
