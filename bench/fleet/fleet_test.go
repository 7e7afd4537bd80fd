package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRecoveryEndsWithASteadyRate(t *testing.T) {
	for want, rates := range map[string][]float64{"0s": {100, 90, 100, 100, 100, 50}, "3s": {0, 300, 70, 100}, "never": {100, 10}} {
		var samples []sample
		for i, rate := range rates {
			samples = append(samples, sample{time.Duration(i+1) * time.Second, rate})
		}
		if got := recovery(samples, 100); got != want {
			t.Errorf("recovery of %v = %s, want %s", rates, got, want)
		}
	}
}

func TestCollapseEndsTheMeasurement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{options: &options{services: 1, ttl: time.Minute, after: time.Hour, giveUp: 3}, cluster: new(cluster), members: make([]service, 1)}
		f.members[0].session.Store(&session{left: func() time.Duration { return 7 * time.Second }})
		f.cluster.counts.logins.Add(1) // predates the disturbance
		line, err := f.measure(t.Context(), func(ctx context.Context, f *fleet) error {
			f.lost.Add(3)
			f.cluster.counts.logins.Add(2)
			<-ctx.Done()
			return ctx.Err()
		})
		if err != nil || !strings.HasPrefix(line, "lost=3 failed=0 took=1s least-lease=7s handshakes=0.000 logins=2.000 recovery=never") {
			t.Errorf("got %q, %v", line, err)
		}
	})
}
