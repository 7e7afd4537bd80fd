package system

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/share"
)

// Above three voters, the oracle and the node that asks are no majority. The oracle would then confirm its
// leadership with all members for each request, which makes its node the busiest. So under partial
// replication the node that asks first collects the terms of enough other voters, its witnesses.

const (
	// witnessTimeout bounds the wait for witnesses. The oracle then confirms its leadership itself.
	witnessTimeout = 100 * time.Millisecond
	// witnessRemeasure is how long a response time counts. An unused witness is then asked in the background.
	witnessRemeasure = 5 * time.Second
)

// witnesses asks the voters that have responded fastest.
type witnesses struct {
	c   *Cluster
	ask func(ctx context.Context, node uint64) (raft.Voted, error)
	// shared gives each request the result of a round that started after it.
	shared share.Share[struct{}, raft.Voted]

	// mu protects times, which has the response times by node.
	mu    sync.Mutex
	times map[uint64]responseTime
}

type responseTime struct {
	// average is witnessTimeout for a node that has not responded.
	average  time.Duration
	measured time.Time
}

func newWitnesses(c *Cluster, ask func(context.Context, uint64) (raft.Voted, error)) *witnesses {
	w := &witnesses{c: c, ask: ask, times: make(map[uint64]responseTime)}
	w.shared.Join, w.shared.Ask = share.Same[struct{}], w.collect
	w.shared.Go = func(fn func(context.Context)) error { return c.replica.Go(fn) }
	return w
}

// Voted returns what a request to the oracle that begins now says about the voters' terms. It is the zero
// value while some node would not understand that.
func (c *Cluster) Voted(ctx context.Context) raft.Voted {
	state := c.State()
	if !state.allows(asksWithVote) {
		return raft.Voted{}
	}
	if c.witnesses.ask != nil && state.Partial() && len(state.System.Replicas) > 3 {
		if voted, err := c.witnesses.shared.Get(ctx, struct{}{}); err == nil {
			return voted
		}
	}
	return c.replica.Voted()
}

// collect makes one round. Its result lacks the witnesses that did not respond in time.
func (w *witnesses) collect(ctx context.Context, _ struct{}) (raft.Voted, error) {
	voted := w.c.replica.Voted()
	chosen, remeasure := w.choose()
	for _, node := range remeasure {
		_ = w.c.replica.Go(func(ctx context.Context) { w.measure(ctx, node) }) // it fails only at shutdown
	}
	answers := make([]raft.Voted, len(chosen))
	var wg sync.WaitGroup
	for i, node := range chosen {
		wg.Go(func() { answers[i] = w.measure(ctx, node) })
	}
	wg.Wait()
	for i, answer := range answers {
		voted.Witnesses[i], voted.Term = answer.ReplicaID, max(voted.Term, answer.Term)
	}
	return voted, nil
}

// choose returns the nodes that make a majority with this one and the oracle, or none if too few respond, and
// the others whose response time is due to be measured.
func (w *witnesses) choose() (chosen, remeasure []uint64) {
	state, self, oracle := w.c.State(), w.c.replica.ReplicaID(), w.c.replica.Leader().ReplicaID
	_, voters := w.c.replica.Voters()
	needed := len(voters)/2 + 1
	w.mu.Lock()
	defer w.mu.Unlock()
	for replicaID := range voters {
		if replicaID == self || replicaID == oracle {
			needed--
			continue
		}
		node := state.System.Replicas[replicaID]
		t, known := w.times[node]
		if !known {
			t.average = witnessTimeout
		}
		if t.average < witnessTimeout {
			chosen = append(chosen, node)
		}
		if time.Since(t.measured) > witnessRemeasure {
			w.times[node], remeasure = responseTime{t.average, time.Now()}, append(remeasure, node)
		}
	}
	if needed <= 0 || needed > min(len(chosen), raft.MaxWitnesses) {
		return nil, remeasure
	}
	slices.SortFunc(chosen, func(a, b uint64) int { return cmp.Compare(w.times[a].average, w.times[b].average) })
	return chosen[:needed], remeasure
}

// measure asks a node for its term. It returns the zero value if there is no response in time.
func (w *witnesses) measure(ctx context.Context, node uint64) raft.Voted {
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	began := time.Now()
	voted, err := w.ask(ctx, node)
	took := time.Since(began)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch average := w.times[node].average; {
	case err != nil:
		voted, took = raft.Voted{}, witnessTimeout
	case average < witnessTimeout:
		took = average + (took-average)/8
	}
	w.times[node] = responseTime{took, time.Now()}
	return voted
}
