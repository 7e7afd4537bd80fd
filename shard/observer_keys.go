package shard

import "github.com/latchkey-db/latchkey/internal/format/reshardcmd"

// keyObserver is an optional extension of Observer. Its methods are called while a command applies.
type keyObserver interface {
	// LeaseExpired is called before the lease's keys on this shard are detached. shared says that it
	// is registered on other shards.
	LeaseExpired(id int64, shared bool)
	// KeyDetached is called when a key is deleted or moves to another lease. rev is at least the key's
	// create revision, and below that of any later key with the same name.
	KeyDetached(id int64, key []byte, rev int64)
}

func (r *dataRun) observeExpiry(id int64) {
	if o, ok := r.d.observer.(keyObserver); ok {
		o.LeaseExpired(id, len(r.d.leases.Registered(id)) > 0)
	}
}

// observeDetach ignores the history that a reshard replays into its target: the source has reported it.
func (r *dataRun) observeDetach(id int64, key []byte) {
	if o, ok := r.d.observer.(keyObserver); ok && r.stage.GetPhase() != reshardcmd.Stage_PHASE_FILLING {
		o.KeyDetached(id, key, r.w.Rev())
	}
}
