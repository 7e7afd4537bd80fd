package shard

import (
	"maps"
	"sync"
	"time"
)

const (
	// returnWindow is how long a leader remembers a released lease, and how long one that has returned stays registered
	// after its last use.
	returnWindow = time.Minute
	// maxRemembered bounds the leases that returningLeases remembers, at about 50 bytes each. It releases others as if
	// they were used only once.
	maxRemembered = 1 << 15
)

// returningLeases decides when a leader releases the shadows of other shards' leases. A lease that was used once is
// released as soon as it is idle, so that it does not depend on this shard. A session whose locks are scattered over the
// shards would then register again for most acquires. So a lease that returns after a release stays for returnWindow.
//
// This is only a policy, and not replicated: any shadow without keys may be released or kept. Times are those of keeper.now.
type returningLeases struct {
	mu sync.Mutex
	// leases and pruned are protected by mu. pruned is when the outdated leases were last forgotten.
	leases map[int64]rememberedLease
	pruned time.Duration
}

// rememberedLease is a lease that was released at a time, or that has returned and was last found in use at that time.
type rememberedLease struct {
	at       time.Duration
	returned bool
}

// releases reports whether to release a lease now. idle says that it has not been used since the previous call.
func (r *returningLeases) releases(now time.Duration, id int64, idle bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pruneLocked(now)
	last, known := r.leases[id]
	recent := known && now-last.at < returnWindow
	switch {
	case !idle:
		if recent {
			r.leases[id] = rememberedLease{at: now, returned: true}
		}
		return false
	case recent && last.returned:
		return false
	case known || len(r.leases) < maxRemembered:
		r.leases[id] = rememberedLease{at: now}
	}
	return true
}

func (r *returningLeases) pruneLocked(now time.Duration) {
	if r.leases == nil {
		r.leases = make(map[int64]rememberedLease)
	}
	if now-r.pruned >= returnWindow {
		r.pruned = now
		maps.DeleteFunc(r.leases, func(_ int64, l rememberedLease) bool { return now-l.at >= returnWindow })
	}
}
