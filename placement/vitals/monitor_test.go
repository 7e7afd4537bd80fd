package vitals

import (
	"context"
	"encoding/json"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func monitor(t *testing.T, collectors ...prometheus.Collector) *Monitor {
	t.Helper()
	registry, m := prometheus.NewRegistry(), new(Monitor)
	registry.MustRegister(collectors...)
	m.Start(registry)
	t.Cleanup(m.Close)
	return m
}

func advance(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestCounterLeavesItsWindows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		acquires := prometheus.NewCounterVec(prometheus.CounterOpts{Name: string(Acquires)}, []string{"outcome"})
		m := monitor(t, acquires)
		acquires.WithLabelValues("failed").Add(7) // a series that the first sample lacks
		for i, want := range [][2]float64{{7, 0}, {7, 0}, {0, 7}, {0, 0}} {
			if got := m.Report(t.Context()).Series[Acquires]["failed"]; [2]float64{got.Increase, got.Earlier} != want {
				t.Errorf("after %d minutes: %+v, want %v", 4*i, got, want)
			}
			advance(4 * time.Minute)
		}
		if n := len(m.running.Load().history[Acquires]); n > 21 {
			t.Errorf("the history has %d samples", n)
		}
	})
}

func TestGaugesAndHistograms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		age := prometheus.NewGauge(prometheus.GaugeOpts{Name: string(BackupAge)})
		waiting := prometheus.NewGauge(prometheus.GaugeOpts{Name: string(BudgetWaiting)})
		fsyncs := prometheus.NewHistogram(prometheus.HistogramOpts{Name: string(Fsyncs), Buckets: []float64{0.05, 0.15}})
		m := monitor(t, age, waiting, fsyncs)
		advance(time.Hour)
		age.Set(math.Inf(1))
		waiting.Set(10)
		for _, seconds := range []float64{0.01, 0.06, 0.06, 9} {
			fsyncs.Observe(seconds)
		}
		r := m.Report(t.Context())
		if r.Sum(BackupAge).Value != Infinite || r.Sum(BudgetWaiting).Mean != 2 || math.Abs(r.Series[Fsyncs][Slow].Increase-2) > 1e-9 || r.Observed != time.Hour {
			t.Errorf("%+v", r)
		}
		if _, err := json.Marshal(r); err != nil {
			t.Error(err)
		}
	})
}

func TestBlockedMetricYieldsTheLastReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		values := make(chan float64, 1)
		defer close(values)
		values <- 1
		m := monitor(t, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: string(DiskSlow)}, func() float64 { return <-values }))
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if r := m.Report(ctx); r.Sum(DiskSlow).Value != 1 {
				t.Errorf("%+v", r)
			}
			cancel()
		}
	})
}
