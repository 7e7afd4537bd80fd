package main

import (
	"testing"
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
