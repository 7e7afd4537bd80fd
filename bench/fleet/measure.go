package main

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// fullRate is the fraction of the requested rate at which the fleet counts as recovered.
const fullRate = 0.8

func (f *fleet) measureIdle(ctx context.Context) (string, error) {
	timing.Sleep(ctx, f.warmup)
	before, err := f.cluster.cpu()
	if err != nil {
		return "", err
	}
	own, began := rig.OwnCPU(), time.Now()
	timing.Sleep(ctx, f.idle)
	after, err := f.cluster.cpu()
	took := time.Since(began).Seconds()
	return fmt.Sprintf("lost=%d server-cores=%.2f client-cores=%.2f", f.lost.Swap(0), (after-before).Seconds()/took, (rig.OwnCPU()-own).Seconds()/took), err
}

// sample is the rate of about one second, and its end since that of the disturbance.
type sample struct {
	end  time.Duration
	rate float64
}

func (f *fleet) measure(ctx context.Context, disturb disturbance) (string, error) {
	if err := disturb(ctx, f); err != nil {
		return "", err
	}
	var samples []sample
	var rates []float64
	for ended := time.Now(); time.Since(ended) < f.after && ctx.Err() == nil; {
		began, before := time.Now(), f.cycles.Load()
		timing.Sleep(ctx, time.Second)
		rate := float64(f.cycles.Load()-before) / time.Since(began).Seconds()
		samples, rates = append(samples, sample{time.Since(ended), rate}), append(rates, rate)
	}
	return fmt.Sprintf("lost=%d failed=%d recovery=%s cycles/s=%.0f", f.lost.Swap(0), f.failed.Swap(0), recovery(samples, f.rate), rates), nil
}

// steadySamples in a row at the full rate are a recovery. Later dips are mostly garbage collections of the fleet's process.
const steadySamples = 5

// recovery returns when the rate became steady or stayed full until the end, or else "never".
func recovery(samples []sample, rate int) string {
	var took time.Duration
	good := 0
	for _, s := range samples {
		if good++; s.rate < fullRate*float64(rate) {
			took, good = s.end, 0
		} else if good == steadySamples {
			break
		}
	}
	if good == 0 {
		return "never"
	}
	return took.Round(time.Second).String()
}
