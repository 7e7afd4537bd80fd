package shard

// keyObserver is an optional extension of Observer. Its methods are called while a command applies.
type keyObserver interface {
	// LeaseExpired is called before the lease's keys on this shard are detached.
	LeaseExpired(id int64)
	// KeyDetached is called when a key is deleted or moves to another lease. rev is at least the key's
	// create revision, and below that of any later key with the same name.
	KeyDetached(id int64, key []byte, rev int64)
}

func (r *dataRun) observeExpiry(id int64) {
	if o, ok := r.d.observer.(keyObserver); ok {
		o.LeaseExpired(id)
	}
}

func (r *dataRun) observeDetach(id int64, key []byte) {
	if o, ok := r.d.observer.(keyObserver); ok {
		o.KeyDetached(id, key, r.w.Rev())
	}
}
