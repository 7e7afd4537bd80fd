package router

import (
	"maps"
	"testing"
	"testing/synctest"

	"github.com/latchkey-db/latchkey/router/layout"
	"github.com/latchkey-db/latchkey/router/leader"
)

// oneLayout is a Replicas whose layout the test replaces.
type oneLayout struct{ current *layout.Layout }

func (o *oneLayout) Layout() *layout.Layout { return o.current }

// Whatever the order of the reasons, reads must not go back behind the local replica or behind a provider.
func TestBypassKeepsItsFloors(t *testing.T) {
	const none, slow, behind, full = layout.Reason(0), layout.SlowDisk, layout.Behind, layout.FullDisk
	synctest.Test(t, func(t *testing.T) {
		s := newTestCluster(t, two, false)
		defer s.close(t)
		id, state := two[0].Shard, s.system.State()
		replicas := &oneLayout{layout.New(state, s.shards)}
		r := New(Config{System: s.system, Replicas: replicas, PeerProviders: struct{ leader.Providers }{}})
		defer r.Close()
		seen, last := r.routes().replicaOf(id).seen, none
		for _, reason := range []layout.Reason{slow, none, behind, none, slow, full, behind, slow, behind, full, none} {
			serving := maps.Clone(s.shards)
			if reason.Withdraws() {
				delete(serving, id)
			}
			before := r.routes().shards[id]
			replicas.current = layout.New(state, serving)
			replicas.current.Bypassed = map[uint64]layout.Reason{id: reason}
			rt := r.routes()

			local, remote := rt.replicaOf(id), rt.shards[id].remote()
			if (local == nil) != reason.Withdraws() || (remote == nil) != (reason == none) {
				t.Fatalf("reason %d after %d: the routing has a replica: %v, and is remote: %v", reason, last, local != nil, remote != nil)
			}
			if local != nil && local.seen != seen || remote != nil && remote.applied != seen {
				t.Errorf("reason %d after %d: the index seen on other replicas is lost", reason, last)
			}
			if remote != nil && (remote.bypassed == nil || remote.floor() < s.shards[id].Replica().Applied()) {
				t.Errorf("reason %d after %d: queries do not carry the local replica's index", reason, last)
			}
			if last != none && reason.Withdraws() && r.replaced(before) {
				t.Errorf("reason %d after %d: watchers must reopen, although the shard stays remote", reason, last)
			}
			last = reason
		}
	})
}
