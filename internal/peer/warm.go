package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// probeTimeouts is the interval between two trial connections to a reachable node, in units of Config.Timeout.
const probeTimeouts = 6

// keepStreams keeps a stream open from each listening wire to a reachable node, until ctx ends.
func (m *Mesh) keepStreams(ctx context.Context, node uint64) {
	interval := m.cfg.Timeout / beatsInTimeout
	backoff := timing.Backoff{First: 2 * firstPause}
	for {
		m.mu.Lock()
		hosts := slices.Collect(maps.Keys(m.wires))
		m.mu.Unlock()
		failed := false
		for _, host := range hosts {
			r := route{node, host}
			if m.pool.has(r) {
				continue
			}
			if s, err := m.openPooled(ctx, r); err == nil {
				m.pool.release(r, s)
			} else {
				failed = true // the host has not started yet, or probeConnections reports the cause
			}
		}
		backoff.Max = interval
		if failed {
			backoff.Max = m.cfg.Timeout
		}
		if !timing.Sleep(ctx, backoff.Next()) {
			return
		}
	}
}

// probeConnections reports whether new connections to a node fail. ctx ends with the stream of calls to that node.
func (m *Mesh) probeConnections(ctx context.Context, node uint64) {
	traffic, log := m.cfg.Traffic(node), m.cfg.Log.With(slog.String("node", fmt.Sprintf("%x", node)))
	defer traffic.ConnectFailing(false)
	failing := false
	for timing.Sleep(ctx, probeTimeouts*m.cfg.Timeout) {
		err := m.tryConnection(ctx, node)
		// If the node has just died, its stream of calls ends during this pause.
		if err != nil && !failing && timing.Sleep(ctx, m.cfg.Timeout) {
			err = m.tryConnection(ctx, node)
		}
		if ctx.Err() != nil || failing == (err != nil) {
			continue
		}
		failing = err != nil
		if failing {
			log.Warn("cannot open a new connection to a connected peer; check DNS, peer certificates and firewalls before restarting any node",
				slog.String("error", err.Error()))
		} else {
			log.Warn("new connections to the peer work again")
		}
		traffic.ConnectFailing(failing)
	}
}

// tryConnection connects to a node as a restarted process would, without cached addresses. The greeting names no
// Raft host. Every release rejects that as its last check, and leaves the existing streams alone.
func (m *Mesh) tryConnection(ctx context.Context, node uint64) error {
	var errs error
	for _, u := range m.cfg.URLs(node) {
		var seen decision
		ch, err := m.openAt(ctx, u, greeting{To: node, Purpose: carriesMessages, seen: &seen, uncached: true})
		if err == nil {
			ch.close()
		}
		if err == nil || seen.Refused == RefusedOther {
			return nil
		}
		errs = errors.Join(errs, fmt.Errorf("%s: %w", u, err))
	}
	return errs
}
