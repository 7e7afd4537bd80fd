package lease

import (
	"testing"
	"time"
)

// A TTL counts from the renewal itself, not from the tick before it.
func TestRenewalBetweenTicks(t *testing.T) {
	const id, ttl, tick = 7, 2, 100 * time.Millisecond
	c := NewClock(tick)
	c.Grant(0, id, ttl)
	c.Advance(tick)
	renewed := tick + tick/2
	c.Renew(renewed, id)
	for now := 2 * tick; now < renewed+ttl*time.Second+tick; now += tick {
		c.Advance(now)
		if due, want := len(c.Due(1)) > 0, now >= renewed+ttl*time.Second; due != want {
			t.Fatalf("%v after the renewal: due %t, want %t", now-renewed, due, want)
		}
	}
}

// A checkpoint of an earlier term is still in the log, so the first renewal must clear it for the next leader.
func TestRenewalClearsAnInheritedCheckpoint(t *testing.T) {
	c := NewClock(100 * time.Millisecond)
	c.Start(0, []Record{{ID: 1, TTL: 60, Checkpoint: time.Second}, {ID: 2, TTL: 60}})
	for id, want := range map[int64]Status{1: Checkpointed, 2: Live} {
		if got := c.Renew(0, id).Status; got != want {
			t.Errorf("lease %d is %v, want %v", id, got, want)
		}
	}
}
