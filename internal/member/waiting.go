package member

import (
	"context"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/periodic"
)

// waitLogInterval is how often a node that waits says so.
const waitLogInterval = 10 * time.Second

// sayWaiting has a node say every now and then what it waits for, until the function that it
// returns is called.
func sayWaiting(ctx context.Context, say func()) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		periodic.Run(ctx, waitLogInterval, say)
	}()
	return func() {
		cancel()
		<-done
	}
}

// SayWaitingForQuorum periodically logs the members that a network does not reach, until stop is called.
func (m *Member) SayWaitingForQuorum(ctx context.Context, network peer.Network) (stop func()) {
	return sayWaiting(ctx, func() {
		nodes := m.Roster.Nodes()
		var unreached []string
		for _, id := range nodes {
			if _, ok := network.ReachedFor(id); !ok && id != m.Roster.self {
				unreached = append(unreached, m.Roster.Name(id))
			}
		}
		m.log.Warn("waiting for a quorum", slog.Int("nodes", len(nodes)), slog.Any("unreached", unreached))
	})
}
