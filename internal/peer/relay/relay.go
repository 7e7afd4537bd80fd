// Package relay routes peer traffic around failed links, through other members. docs/design/relay.md describes
// the protocol.
package relay

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer"
)

// Config describes the node that a Network belongs to.
type Config struct {
	// Self is the node's member ID.
	Self uint64
	// Credential returns a number that this node and a peer compute alike if each has the other on record with
	// its present data directory. It returns 0 for an unknown peer.
	Credential func(node uint64) uint64
	// Election is Raft's election timeout.
	Election time.Duration
	Log      *slog.Logger
}

type handler = func(ctx context.Context, from uint64, request []byte) (answer []byte)

// Network is a peer.Network that takes a detour to each peer whose direct link is down. Its methods are safe
// for concurrent use. Requests and responses must not start with a byte from 200 to 209.
type Network struct {
	c      Config
	direct peer.Network
	// process distinguishes this process from earlier ones of the node.
	process   uint64
	handler   atomic.Pointer[handler]
	assembler assembler
	wg        sync.WaitGroup

	// mu protects the fields below.
	mu      sync.RWMutex
	closed  bool
	paths   map[uint64]*path
	ledgers map[uint64]*ledger
	wires   map[string]*wire
}

var _ peer.Network = (*Network)(nil)

// New wraps a network of direct links.
func New(direct peer.Network, c Config) *Network {
	return &Network{
		c: c, direct: direct, process: rand.Uint64(),
		paths: make(map[uint64]*path), ledgers: make(map[uint64]*ledger), wires: make(map[string]*wire),
	}
}

// Reach connects to a peer and starts to probe it.
func (n *Network) Reach(node uint64) {
	n.direct.Reach(node)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.paths[node] == nil && node != n.c.Self && !n.closed {
		p := newPath(n, node)
		n.paths[node] = p
		n.wg.Go(p.run)
	}
}

// Forget disconnects a removed member.
func (n *Network) Forget(node uint64) {
	n.mu.Lock()
	if p := n.paths[node]; p != nil {
		p.stop()
	}
	delete(n.paths, node)
	delete(n.ledgers, node)
	n.mu.Unlock()
	n.direct.Forget(node)
}

// ReachedFor describes the direct link, so that a membership change does not count on a detour.
func (n *Network) ReachedFor(node uint64) (time.Duration, bool) { return n.direct.ReachedFor(node) }

// Detours returns the number of peers that the node reaches through others.
func (n *Network) Detours() (count int) {
	for _, p := range n.allPaths() {
		if p.detoured() {
			count++
		}
	}
	return count
}

// Detoured reports whether the node reaches a peer through others.
func (n *Network) Detoured(node uint64) bool {
	p := n.path(node)
	return p != nil && p.detoured()
}

// RoundTrip returns the duration of the last probe on the route to a peer, or 0 if it failed. responds is false
// after a failure, or if a probe is late although the last one was quick. On a slow link every probe is late.
func (n *Network) RoundTrip(node uint64) (last time.Duration, responds bool) {
	p := n.path(node)
	if p == nil {
		return 0, false
	}
	r := p.route.Load()
	last = time.Duration(r.roundTrip.Load())
	return last, last != 0 && (!r.down.Load() || last > n.c.Election/probesPerElection)
}

func (p *path) detoured() bool {
	r := p.route.Load()
	return r.detour() && !r.down.Load()
}

// path returns the path to a peer, or nil before Reach.
func (n *Network) path(node uint64) *path {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.paths[node]
}

func (n *Network) allPaths() []*path {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return slices.Collect(maps.Values(n.paths))
}

// Close stops probing and closes the direct links.
func (n *Network) Close() {
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	for _, p := range n.allPaths() {
		p.stop()
	}
	n.direct.Close()
	n.wg.Wait()
}
