// Package fixedlayout lets tests run a router over a fixed set of local replicas, without the placement service.
package fixedlayout

import (
	"sync/atomic"

	"github.com/latchkey-db/latchkey/router/layout"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Replicas is a router.Replicas whose shards never change.
type Replicas struct{ layout atomic.Pointer[layout.Layout] }

// New returns the replicas, by shard ID, under the shard map of a state.
func New(state *system.State, shards map[uint64]*shard.Data) *Replicas {
	r := new(Replicas)
	r.layout.Store(layout.New(state, shards))
	return r
}

// Layout returns the current layout.
func (r *Replicas) Layout() *layout.Layout { return r.layout.Load() }

// Republish replaces the layout with an equal one.
func (r *Replicas) Republish() {
	old := r.Layout()
	r.layout.Swap(layout.New(old.State, old.Shards)).Retire()
}
