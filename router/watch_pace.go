package router

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/delivery"
)

// Pace charges the group to the client stream of ctx, if it has one. It must be called before Add. Each Poll then
// implies that the previous batch has been sent. The server's own watchers are not paced, so they wait for no client.
func (g *WatchGroup) Pace(ctx context.Context) { g.stream = delivery.From(ctx) }

func (g *WatchGroup) settle() {
	if g.stream != nil {
		g.stream.Settle()
	}
}

// heldOverhead is the memory of a held event without its key and values.
const heldOverhead = 256

func eventBytes(e *mvccpb.Event) int {
	return len(e.Kv.Key) + len(e.Kv.Value) + len(e.GetPrevKv().GetValue())
}

// hold replaces the piece's held events, and charges the stream for them.
func (p *piece) hold(events []*mvccpb.Event) {
	p.held = events
	if s := p.feed.g.stream; s != nil {
		size := 0
		for _, e := range events {
			size += eventBytes(e) + heldOverhead
		}
		s.Charge(size-p.charged, size-p.charged)
		p.charged = size
	}
}

// shed discards large held batches if the stream is above its share, by reopening the watcher at its cursors. It runs
// only after a delivery, so the watcher always advances.
func (m *merged) shed() {
	g := m.g
	if !slices.ContainsFunc(m.pieces, func(p *piece) bool { return p.charged > delivery.SmallBytes }) || g.stream.Admit(0) {
		return
	}
	if from := m.cursors(); from != nil {
		m.close()
		o := g.watches[m.id].options
		g.open(m.id, g.partsOf(o), o, from)
	}
}
