package router

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/admission/delivery"
)

// Pace charges the group to the client stream of ctx, if it has one. It must be called before Add. Each Poll then
// implies that the previous batch has been sent. The server's own watchers are not paced, so they wait for no client.
func (g *WatchGroup) Pace(ctx context.Context) { g.stream = delivery.From(ctx) }

func (g *WatchGroup) settle() {
	if g.stream != nil {
		g.stream.Settle()
	}
}

// eventOverhead is the memory of a buffered event without its key and values.
const eventOverhead = 256

func eventBytes(e *mvccpb.Event) int {
	return len(e.Kv.Key) + len(e.Kv.Value) + len(e.GetPrevKv().GetValue())
}

// buffer replaces the buffered events, and charges the client stream for them.
func (p *subWatcher) buffer(events []*mvccpb.Event) {
	p.buffered = events
	if s := p.feed.g.stream; s != nil {
		size := 0
		for _, e := range events {
			size += eventBytes(e) + eventOverhead
		}
		s.Charge(size-p.charged, size-p.charged)
		p.charged = size
	}
}

// shed frees memory while the stream exceeds its share: it drops large buffers, and reopens their sub-watchers to reread
// the events from history. It runs only after a delivery, so the watcher always advances. It does not reopen the other
// sub-watchers, which could lose queued events or pinned history below a compaction.
func (m *mergedWatcher) shed() {
	g := m.g
	for _, p := range m.active {
		if p.charged <= delivery.SmallBytes || g.stream.Admit(0) {
			continue
		}
		// Reopen only above the compaction revision. Events read from history at that revision would lack their PrevKv.
		if from := p.buffered[0].Kv.ModRevision; from > max(p.feed.d.Compacted(), g.r.system.State().Order.Compacted) {
			p.feed.group.Close()
			p.buffer(nil)
			p.open(g.newFeed(p.feed.d, m, p), g.watches[m.id].options, from)
		}
	}
}
