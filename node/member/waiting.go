package member

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/natural"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/peer"
)

// waitLogInterval is how often a node that waits says so.
const waitLogInterval = 10 * time.Second

// sayWaiting calls say periodically to log what the node is waiting for, until the returned function is called.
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
		nodes, voters := m.Roster.Nodes(), m.Roster.VotersOf(shardmap.SystemShard)
		var unreached []string
		var reached int
		for _, id := range nodes {
			if _, ok := network.ReachedFor(id); !ok && id != m.Roster.self {
				unreached = append(unreached, m.Roster.Name(id))
			} else if slices.Contains(voters, id) {
				reached++
			}
		}
		attrs := []any{slog.Int("nodes", len(nodes))}
		if len(unreached) > 0 {
			slices.SortFunc(unreached, natural.Compare)
			attrs = append(attrs, slog.Any("unreached", unreached))
		}
		if reached > len(voters)/2 {
			attrs = append(attrs, slog.Any("registered_peer_urls", m.Roster.URLs(m.Roster.self)), slog.String("hint", unreachableHint))
		}
		m.log.Warn("waiting for a quorum", attrs...)
	})
}

const unreachableHint = "this node reaches a majority, but the other members may not reach it at its registered peer URLs; " +
	"if its address has changed, run etcdctl member update (see Move a node in docs/operate/membership.md), and otherwise check their logs"
