package relay

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
)

// A ledger's bounds. Probes empty it several times per second.
const (
	maxKeptBytes = 4 << 20
	maxEntries   = 1 << 18
	// smallAnswer is the size up to which a response is always kept, so that large reads do not displace the outcomes of writes.
	smallAnswer = 256
)

// ledger runs each numbered call of one peer process at most once.
type ledger struct {
	process, ticket uint64

	// mu protects the fields below and the entries.
	mu sync.Mutex
	// Invariant: a call below floor without an entry has ended at the caller.
	floor uint64
	// entries has nil for a call in flight that has not arrived.
	entries map[uint64]*entry
	// kept is the size of the entries' responses.
	kept int
}

// entry is a call that has started.
type entry struct {
	ended  bool
	answer []byte
	// done is created by the first copy that waits, and closed when the call ends.
	done chan struct{}
}

// openLedger returns the ledger of a peer's process, which replaces that of any other.
func (n *Network) openLedger(node, process uint64) *ledger {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.ledgers[node]
	if l == nil || l.process != process {
		l = &ledger{process: process, ticket: max(rand.Uint64(), 1), entries: make(map[uint64]*entry)}
		n.ledgers[node] = l
	}
	return l
}

// ledger returns a peer's ledger if it has the ticket, or nil.
func (n *Network) ledger(node, ticket uint64) *ledger {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if l := n.ledgers[node]; l != nil && l.ticket == ticket {
		return l
	}
	return nil
}

// forget drops the calls below next that are not in the sorted list open. Probes may arrive in any order.
func (l *ledger) forget(next uint64, open []uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for sequence, e := range l.entries {
		if _, inFlight := slices.BinarySearch(open, sequence); sequence < next && !inFlight {
			delete(l.entries, sequence)
			if e != nil {
				l.kept -= len(e.answer)
			}
		}
	}
	for _, sequence := range open {
		if sequence >= l.floor && l.entries[sequence] == nil {
			l.entries[sequence] = nil
		}
	}
	l.floor = max(l.floor, next)
}

// once returns the response to a copy of a call. Only the first copy calls run.
func (l *ledger) once(ctx context.Context, sequence uint64, run func() []byte) []byte {
	l.mu.Lock()
	e, expected := l.entries[sequence]
	switch {
	case e != nil:
		l.mu.Unlock()
		return l.await(ctx, e)
	case !expected && (sequence < l.floor || len(l.entries) >= maxEntries):
		l.mu.Unlock()
		return []byte{codeUnsent}
	}
	e = new(entry)
	l.entries[sequence] = e
	l.mu.Unlock()

	answer := run()

	l.mu.Lock()
	defer l.mu.Unlock()
	e.ended = true
	if l.entries[sequence] == e && (len(answer) <= smallAnswer || l.kept+len(answer) <= maxKeptBytes) {
		e.answer = answer
		l.kept += len(answer)
	}
	if e.done != nil {
		close(e.done)
	}
	return answer
}

// await returns the response of a call's first copy.
func (l *ledger) await(ctx context.Context, e *entry) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !e.ended {
		if e.done == nil {
			e.done = make(chan struct{})
		}
		l.mu.Unlock()
		select {
		case <-e.done:
		case <-ctx.Done():
		}
		l.mu.Lock()
	}
	if e.answer == nil {
		return []byte{codeLost}
	}
	return e.answer
}
