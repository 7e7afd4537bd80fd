package client

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

const (
	// auditInterval is the time between two audits of a session, unless its TTL is shorter.
	auditInterval = 30 * time.Second
	// maxDoubts bounds the keys that a session audits. A further key displaces the oldest.
	maxDoubts = 10_000
)

// doubts are the keys that an attempt with an unknown outcome may still create. There is no time limit for
// that: a frozen node executes its requests whenever it resumes, and keep_position preserves the entry.
// They also include the keys that the sweeper was not permitted to read.
type doubts struct {
	// names maps each key to the name of its lock.
	names map[string]string
	// keys are in the order of their first doubt.
	keys []string
}

// doubtLocked has the slot's key audited until the session ends.
func (sl *slot) doubtLocked() {
	s, d := sl.s, &sl.s.doubts
	if _, known := d.names[sl.key]; known || s.closed {
		return
	}
	if d.names == nil {
		d.names = make(map[string]string)
		s.running.Go(s.audit)
	}
	if len(d.keys) == maxDoubts {
		delete(d.names, d.keys[0])
		d.keys = d.keys[1:]
	}
	d.names[sl.key], d.keys = sl.name, append(d.keys, sl.key)
}

// audit lists the keys of the session's lease periodically, and sweeps the doubted ones that have no owner.
// Other keys may belong to another user of the lease.
func (s *Session) audit() {
	for sleep(s.life, min(s.ttl, s.c.auditInterval)) == nil {
		leases := s.c.leases(&request{c: s.c})
		resp, err := hedge.Do(s.life, &s.c.conns.pacer, func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
			return leases.TimeToLive(ctx, s.id, clientv3.WithAttachedKeys())
		})
		if err != nil {
			continue
		}
		s.mu.Lock()
		for _, key := range resp.Keys {
			if name, doubted := s.doubts.names[string(key)]; doubted && !s.closed {
				if sl := s.slotLocked(name); len(sl.owned) == 0 {
					sl.sweepLocked()
				}
			}
		}
		s.mu.Unlock()
	}
}
