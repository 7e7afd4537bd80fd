package migrate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// confirmTimeout bounds the check that no member responds after the operator has confirmed the stop. Nobody can renew meanwhile.
const confirmTimeout = 300 * time.Millisecond

// guard waits until all members have stopped, and returns when it saw that. It fails if the snapshot may be outdated.
func (m *migration) guard(ctx context.Context) (stopped time.Time, err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stop := repeat(ctx, interval, func(ctx context.Context) {
		// Requests fail in many ways while the members stop.
		if err := m.verify(ctx); errors.Is(err, errChanged) || errors.Is(err, errThawed) || errors.Is(err, errCorrupt) || denied(err) {
			fail(err)
		}
	})
	pending := m.pendingRefusals
	if m.StoppedFile != "" {
		pending = m.pendingConfirmation
	}
	m.Progress("waiting for the old members to stop")
	for what := pending(ctx); what != "" && timing.Sleep(ctx, interval); what = pending(ctx) {
		m.Progress(what)
	}
	stopped = time.Now()
	stop()
	if gap := elapsed(m.verified, stopped); gap > m.Timeout {
		fail(fmt.Errorf("the snapshot may be outdated: its last successful check began %v before all members had stopped, which exceeds --command-timeout; "+
			"check this host's network, and stop all members at once next time", gap.Round(time.Millisecond)))
	}
	return stopped, context.Cause(ctx)
}

// pendingRefusals describes the members that do not refuse connections. It returns "" if there are none.
func (m *migration) pendingRefusals(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	var pending []string
	for i, port := range askAll(m.members, func(at member) Port { return m.Probe(ctx, at.address) }) {
		member := &m.members[i]
		switch port {
		case Closed:
			member.closed = true
		case Unreachable:
			pending = append(pending, member.address+" is unreachable, which does not prove a stop (see --stopped-file)")
		case Open:
			pending = append(pending, member.address+" accepts connections")
			if member.closed {
				member.closed = false
				m.Say("warning: " + member.address + " has started again; stop it through its supervisor, and do not move its data directory")
			}
		}
	}
	if len(pending) == 0 {
		return ""
	}
	return "waiting for the old members to stop: " + strings.Join(pending, "; ")
}

// pendingConfirmation describes what is missing until StoppedFile exists and no member responds. It then returns "".
// A file that existed while a member responded confirms nothing until it is touched again.
func (m *migration) pendingConfirmation(ctx context.Context) string {
	file, err := os.Lstat(m.StoppedFile)
	if err != nil {
		return "waiting for the file " + m.StoppedFile + "; create it after all old members have stopped"
	}
	if file.ModTime().Equal(m.refuted) {
		pending := m.pendingRefusals(ctx)
		if pending != "" {
			pending += "; " + m.StoppedFile + " was created too early, so touch it again after they have stopped"
		}
		return pending
	}
	var running []string
	for i, responds := range askAll(m.members, func(at member) bool { return at.responds(ctx, confirmTimeout) }) {
		if responds {
			running = append(running, m.members[i].address)
		}
	}
	if len(running) == 0 {
		return ""
	}
	m.refuted = file.ModTime()
	return "waiting for the old members to stop: " + m.StoppedFile + " exists, but these still respond: " + strings.Join(running, ", ")
}

// askAll calls ask for all members concurrently, and returns the results in their order.
func askAll[T any](members []member, ask func(member) T) []T {
	results := make([]T, len(members))
	var wg sync.WaitGroup
	for i, at := range members {
		wg.Go(func() { results[i] = ask(at) })
	}
	wg.Wait()
	return results
}

// elapsed also uses the wall clock, because the monotonic clock stops while the host is suspended.
func elapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from))
}
