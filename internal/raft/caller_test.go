package raft

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// Every pending call of a node retries while the leader is unreachable or refuses calls.
func TestRetryBacksOff(t *testing.T) {
	for outage, most := range map[time.Duration]int{10 * time.Millisecond: 6, time.Second: 50, 5 * time.Second: 130} {
		synctest.Test(t, func(t *testing.T) {
			began, attempts := time.Now(), 0
			err := Retry(t.Context(), func(context.Context) error {
				if attempts++; time.Since(began) < outage {
					return ErrNotLeader
				}
				return nil
			})
			if late := time.Since(began) - outage; err != nil || attempts > most || late > min(outage/2, 50*time.Millisecond) {
				t.Errorf("outage of %v: %d attempts (want at most %d), %v late, error %v", outage, attempts, most, late, err)
			}
		})
	}
}
