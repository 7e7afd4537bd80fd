package provider

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// Status is what a provider reports with every response, also with an error.
type Status struct {
	// Serves is false if the node has no replica that it may serve from. The other fields are then zero.
	Serves bool
	// Leader is the node that leads the shard in Term, or 0 if the provider knows none.
	Leader, Term uint64
	// Applied is the replica's log index after the call.
	Applied uint64
	// Revision and Resolved are those of its store.
	Revision, Resolved int64
	// AuthEpoch is the shard's auth epoch barrier. It is read after the call's keys.
	AuthEpoch uint64
	// Slow says that the replica is on a slow disk, and that a quorum of the others is not.
	Slow bool
}

// Target is a provider to send calls to.
type Target struct {
	Node uint64
	// Over ends when the node is unresponsive or another has replaced it. Idempotent calls should then be abandoned and
	// retried.
	Over context.Context //nolint:containedctx // its lifetime is the target's
}

// LocatorConfig describes the shard that a Locator searches for.
type LocatorConfig struct {
	// Nodes returns the other nodes that the shard's record names.
	Nodes func() []uint64
	// Probe asks a node for its status, and passes it to Note.
	Probe func(ctx context.Context, node uint64) error
	// Go runs a probe in the background, unless the node is stopping.
	Go func(func(context.Context)) error
	// Election is Raft's election timeout.
	Election time.Duration
}

// firstProbeGap is the shortest time between two rounds of probes. The gap doubles while they find nothing,
// up to a tenth of an election timeout.
const firstProbeGap = 2 * time.Millisecond

// Locator chooses the provider to which a gateway sends its calls: the leader if it can, and otherwise a
// follower, which forwards. Any provider is correct, so a wrong choice costs only time. A Locator sends
// nothing while nobody uses the shard. It is safe for concurrent use.
type Locator struct {
	c LocatorConfig

	// mu protects the fields below.
	mu sync.Mutex
	// target is the chosen provider, and retire ends its context. heard is when it last named a leader, or
	// zero if it has been unable to since.
	target Target
	retire context.CancelFunc
	heard  time.Time
	// slow is the target's last Status.Slow.
	slow bool
	// leader leads in term, the highest in which a provider has named one.
	leader, term uint64
	// fallback is a provider that knows no leader, or the zero value. fallbacks also keeps the former fallbacks
	// until they are lost, so that Lost can cancel the calls that are still in flight to them.
	fallback  Target
	fallbacks map[uint64]fallback
	// settled is when Await last returned a fallback, or zero if there has been a target since.
	settled time.Time
	// found is closed, and replaced, when a target becomes usable.
	found chan struct{}
	// probing holds the nodes with a probe in flight. The last round began at probed.
	probing map[uint64]bool
	probed  time.Time
	gap     timing.Backoff
	// calls counts the calls in flight; watching says that a timer looks after them.
	calls    int
	watching bool
}

// fallback is a provider that knows no leader. retire ends its context.
type fallback struct {
	Target
	retire context.CancelFunc
	// resolved is its last Status.Resolved.
	resolved int64
}

// NewLocator returns a locator that knows no provider yet.
func NewLocator(c LocatorConfig) *Locator {
	return &Locator{
		c: c, retire: func() {}, found: make(chan struct{}), probing: make(map[uint64]bool), fallbacks: make(map[uint64]fallback),
		gap: timing.Backoff{First: firstProbeGap, Max: max(firstProbeGap, c.Election/10)},
	}
}

// usableLocked reports whether calls may go to the target. After a long silence it is probed first: a write
// to a node that has stalled meanwhile would end with an unknown outcome.
func (l *Locator) usableLocked() bool {
	return !l.heard.IsZero() && time.Since(l.heard) < 2*l.c.Election
}

// Target returns the chosen provider and the shard's leader, without waiting. ok is false if there is none.
func (l *Locator) Target() (t Target, leader uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.usableLocked() {
		return Target{}, 0, false
	}
	return l.target, l.leader, true
}

// Await returns a provider that knows a leader. With leaderless set, it settles for any provider after an
// election timeout, or at once if it did so within the last three. It gives up with the error of obsolete, which it
// calls before each round of probes.
func (l *Locator) Await(ctx context.Context, leaderless bool, obsolete func() error) (Target, error) {
	began := time.Now()
	for {
		l.mu.Lock()
		target, usable, found := l.target, l.usableLocked(), l.found
		l.mu.Unlock()
		if usable {
			return target, nil
		}
		if err := obsolete(); err != nil {
			return Target{}, err
		}
		l.mu.Lock()
		wait, fallback := l.probeLocked(), l.fallback
		settles := leaderless && fallback.Node != 0 && (time.Since(began) >= l.c.Election || time.Since(l.settled) < 3*l.c.Election)
		if settles {
			l.settled = time.Now()
		}
		l.mu.Unlock()
		if settles {
			return fallback, nil
		}
		select {
		case <-found:
		case <-time.After(wait):
		case <-ctx.Done():
			return Target{}, context.Cause(ctx)
		}
	}
}

// probeLocked starts a round of probes if one is due, and returns the time until the next.
func (l *Locator) probeLocked() time.Duration {
	if wait := l.gap.Last() - time.Since(l.probed); wait > 0 {
		return wait
	}
	l.probed = time.Now()
	for _, node := range l.c.Nodes() {
		if !l.probing[node] {
			l.probing[node] = l.c.Go(func(ctx context.Context) { l.probe(ctx, node) }) == nil
		}
	}
	return l.gap.Next()
}

func (l *Locator) probe(ctx context.Context, node uint64) {
	ctx, cancel := context.WithTimeout(ctx, l.AnswerTimeout())
	defer cancel()
	if err := l.c.Probe(ctx, node); err != nil {
		l.Lost(node)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.probing, node)
}

// AnswerTimeout is how long a working node may take to respond.
func (l *Locator) AnswerTimeout() time.Duration { return l.c.Election * 5 / 4 }

// Note takes the status that a node has sent.
func (l *Locator) Note(node uint64, s Status) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !s.Serves || s.Leader == 0 || s.Term < l.term {
		l.dropLocked(node)
		if s.Serves {
			l.addFallbackLocked(node, s.Resolved)
		}
		return
	}
	newer, usable := s.Term > l.term, l.usableLocked()
	l.leader, l.term = s.Leader, s.Term
	if node != l.target.Node {
		if !newer && !l.prefersLocked(node, s) && !l.heard.IsZero() {
			return
		}
		l.retire()
		l.target.Node = node
		l.target.Over, l.retire = context.WithCancel(context.Background())
	}
	l.heard, l.slow, l.settled = time.Now(), s.Slow, time.Time{}
	if !usable {
		close(l.found)
		l.found = make(chan struct{})
	}
	// A follower adds a hop, so keep looking for the leader.
	if node == s.Leader || newer {
		l.gap.Reset()
	}
	if node != s.Leader && (newer || time.Since(l.probed) > l.c.Election/2) {
		l.probeLocked()
	}
}

// prefersLocked reports whether a node is a better provider than the target. The leader is best, and a follower with a
// slow disk is worst.
func (l *Locator) prefersLocked(node uint64, s Status) bool {
	return node == s.Leader || l.slow && !s.Slow && l.target.Node != s.Leader
}

// Fast reports whether there is a target whose disk is not slow.
func (l *Locator) Fast() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.usableLocked() && !l.slow
}

// addFallbackLocked makes a node the fallback, unless the present one has resolved more and so can serve more reads.
func (l *Locator) addFallbackLocked(node uint64, resolved int64) {
	s, ok := l.fallbacks[node]
	if !ok {
		s.Node = node
		s.Over, s.retire = context.WithCancel(context.Background())
	}
	s.resolved = resolved
	l.fallbacks[node] = s
	if resolved >= l.fallbacks[l.fallback.Node].resolved {
		l.fallback = s.Target
	}
}

// Lost notes that a node is unreachable or unresponsive.
func (l *Locator) Lost(node uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropLocked(node)
	if s, ok := l.fallbacks[node]; ok {
		s.retire()
		delete(l.fallbacks, node)
	}
	if node == l.target.Node {
		l.retire()
		l.target = Target{}
	}
}

// dropLocked sends no new calls to a node.
func (l *Locator) dropLocked(node uint64) {
	if node == l.target.Node {
		l.heard = time.Time{}
	}
	if node == l.fallback.Node {
		l.fallback = Target{}
	}
}

// Begin announces a call, and End its end. While calls are in flight and the target is silent, all providers
// are probed, because a stalled node reports no error.
func (l *Locator) Begin() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls++
	if !l.watching {
		l.watching = true
		time.AfterFunc(l.c.Election/4, l.watch)
	}
}

// End ends a call that Begin has announced.
func (l *Locator) End() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls--
}

func (l *Locator) watch() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watching = l.calls > 0
	if !l.watching {
		return
	}
	if time.Since(l.heard) >= l.c.Election/4 {
		l.probeLocked()
	}
	time.AfterFunc(l.c.Election/4, l.watch)
}
