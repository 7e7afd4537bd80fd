package shard

import "github.com/latchkey-db/latchkey/internal/format/reshardcmd"

func (r *dataRun) observeExpiry(id int64) {
	r.d.observer.LeaseExpired(id, len(r.d.leases.Registered(id)) > 0)
}

// observeDetach ignores the history that a reshard replays into its target: the source has reported it.
func (r *dataRun) observeDetach(id int64, key []byte) {
	if r.stage.GetPhase() != reshardcmd.Stage_PHASE_FILLING {
		r.d.observer.KeyDetached(id, key, r.w.Rev())
	}
}
