package sim

import (
	"maps"
	"sync"

	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/router/layout"
	"github.com/latchkey-db/latchkey/shard"
)

// hiding keeps some of a node's replicas from its router, which must then reach those shards remotely. The
// replicas still vote and may lead, as a leaving replica does.
type hiding struct {
	set   router.Replicas
	hides func(shardID uint64) bool

	mu          sync.Mutex
	real, shown *layout.Layout
}

func (h *hiding) Layout() *layout.Layout {
	h.mu.Lock()
	defer h.mu.Unlock()
	if layout := h.set.Layout(); layout != h.real {
		shown := *layout
		shown.Shards = maps.Clone(layout.Shards)
		maps.DeleteFunc(shown.Shards, func(id uint64, _ *shard.Data) bool { return h.hides(id) })
		h.real, h.shown = layout, &shown
	}
	return h.shown
}

// hideOnOne hides each shard on one of three nodes, and hideOnTwo on two.
func hideOnOne(node, shardID uint64) bool { return (node+shardID)%3 == 0 }
func hideOnTwo(node, shardID uint64) bool { return !hideOnOne(node, shardID) }

// hideAllOnFirst makes node 1 a pure gateway.
func hideAllOnFirst(node, _ uint64) bool { return node == 1 }
