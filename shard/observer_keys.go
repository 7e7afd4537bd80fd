package shard

import "github.com/latchkey-db/latchkey/internal/format/reshardcmd"

// observeExpiredKeys reports the local keys of an expired lease, just before revision rev deletes them.
func (r *dataRun) observeExpiredKeys(id, rev int64) {
	leading := r.d.replica.Serving() != 0
	r.d.leases.Every(id, func(key []byte) bool {
		r.d.observer.KeyExpired(id, key, rev, leading)
		return true
	})
}

// observeDetach reports to the observer that a key was detached from a lease. It reports nothing while a reshard copies
// history into this shard, because the source shard has already reported those changes.
func (r *dataRun) observeDetach(id int64, key []byte) {
	if r.stage.GetPhase() != reshardcmd.Stage_PHASE_FILLING {
		r.d.observer.KeyDetached(id, key, r.w.Rev())
	}
}
