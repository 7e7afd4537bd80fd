package lock

import "time"

// Age returns the time since at by this node's clock, or 0 if at is unset or in the future.
func (s *Service) Age(at Epoch) time.Duration {
	if at == 0 {
		return 0
	}
	return max(0, time.Duration(epoch(s.now())-at)*time.Millisecond)
}

func epoch(t time.Time) Epoch { return Epoch(t.UnixMilli()) }

// Life describes a lease that has just been granted or renewed.
type Life struct {
	TTL time.Duration
	// Expires is the earliest time at which the lease expires without a renewal, by this node's clock.
	Expires Epoch
}

// life returns the Life of a lease with a TTL in seconds, whose grant or renewal was requested at began.
func life(began time.Time, ttl int64) Life {
	lives := time.Duration(ttl) * time.Second
	return Life{TTL: lives, Expires: epoch(began.Add(lives))}
}
