package shard

import "github.com/latchkey-db/latchkey/internal/format/reshardcmd"

func (r *dataRun) observeExpiry(id int64) {
	r.d.observer.LeaseExpired(id, len(r.d.leases.Registered(id)) > 0)
}

// observeDetach reports to the observer that a key was detached from a lease. It reports nothing while a reshard copies
// history into this shard, because the source shard has already reported those changes.
func (r *dataRun) observeDetach(id int64, key []byte) {
	if r.stage.GetPhase() != reshardcmd.Stage_PHASE_FILLING {
		r.d.observer.KeyDetached(id, key, r.w.Rev())
	}
}
