package router

import (
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/test/fixedlayout"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// shardWithBarrier has seen an auth epoch barrier.
type shardWithBarrier struct{ dataShard }

func (shardWithBarrier) AuthBarrier() shard.AuthBarrier { return shard.AuthBarrier{Epoch: 1} }

// A watch may have polled an event from a shard just before a move or split replaces that shard.
func TestBarrierOutlastsItsShard(t *testing.T) {
	state := system.State{Map: two}
	r := New(Config{System: fixedSystem{state}, Replicas: fixedlayout.New(&state, nil)})
	defer r.Close()
	r.current.Store(&routing{Router: r, shards: map[uint64]dataShard{99: shardWithBarrier{}}})
	if err := r.ConfirmUnchanged(t.Context(), auth.New()); !errors.Is(err, ErrOutdated) {
		t.Errorf("auth still counts as disabled: %v", err)
	}
}
