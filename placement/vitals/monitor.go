package vitals

import (
	"context"
	"maps"
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
)

// interval is the time between the samples of the history.
const interval = 30 * time.Second

// Monitor samples a node's metrics. Its zero value is ready for Start. Report may be called concurrently at any time.
type Monitor struct {
	running atomic.Pointer[sampler]
}

// sampler is the state of a started Monitor.
type sampler struct {
	metrics  prometheus.Gatherer
	life     *lifetime.Lifetime
	requests chan chan<- Report
	// last is the report of the newest periodic sample.
	last    atomic.Pointer[Report]
	started time.Time
	// history belongs to run. Invariant: it has at most one sample of a metric that is older than two windows.
	history map[Metric][]sample
}

// sample has a metric's values by label. The map is read-only.
type sample struct {
	at     time.Time
	values map[string]float64
}

// Start begins to sample. It is called at most once.
func (m *Monitor) Start(metrics prometheus.Gatherer) {
	s := &sampler{metrics: metrics, life: lifetime.New(context.Background()), requests: make(chan chan<- Report), started: time.Now(), history: make(map[Metric][]sample)}
	s.record() // before the node serves, so that the counters' baselines miss nothing
	m.running.Store(s)
	s.life.Go(s.run)
}

// Close waits until the monitor reads no metric any more. It must not be called concurrently with itself.
func (m *Monitor) Close() {
	if s := m.running.Swap(nil); s != nil {
		s.life.Stop()
	}
}

// Report returns a current report, or an empty one unless the monitor runs. A stalled disk may block a metric, so
// it returns the last periodic report if ctx ends first.
func (m *Monitor) Report(ctx context.Context) Report {
	s := m.running.Load()
	if s == nil {
		return Report{}
	}
	response := make(chan Report, 1)
	select {
	case s.requests <- response:
	case <-ctx.Done():
	}
	select {
	case r := <-response:
		return r
	case <-ctx.Done():
		return *s.last.Load()
	}
}

func (s *sampler) run(ctx context.Context) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			s.record()
		case response := <-s.requests:
			response <- s.summarize(s.gather())
		}
	}
}

// record adds a sample of each metric to the history.
func (s *sampler) record() {
	current, now := s.gather(), time.Now()
	for metric, window := range Windows {
		history, values := s.history[metric], current[metric]
		if n := len(history); n > 0 && maps.Equal(values, history[n-1].values) {
			values = history[n-1].values // most counters rarely change
		}
		s.history[metric] = since(append(history, sample{now, values}), now.Add(-2*window))
	}
	s.last.Store(new(s.summarize(current)))
}

// since returns the samples after a time, and the newest one before them.
func since(history []sample, t time.Time) []sample {
	for len(history) > 1 && !history[1].at.After(t) {
		history = history[1:]
	}
	return history
}

func (s *sampler) summarize(current map[Metric]map[string]float64) Report {
	r := Report{Observed: time.Since(s.started), Series: make(map[Metric]map[string]Series, len(current))}
	for metric, values := range current {
		r.Series[metric] = make(map[string]Series, len(values))
		recent := since(s.history[metric], time.Now().Add(-Windows[metric]))
		for label, value := range values {
			series := Series{Value: value}
			if Windows[metric] > 0 {
				base, sum := recent[0].values[label], value
				for _, past := range recent[1:] {
					sum += past.values[label]
				}
				series.Increase, series.Earlier, series.Mean = value-base, base-s.history[metric][0].values[label], sum/float64(len(recent))
			}
			r.Series[metric][label] = series
		}
	}
	return r
}

// gather returns the present values of the metrics in Windows.
func (s *sampler) gather() map[Metric]map[string]float64 {
	families, _ := s.metrics.Gather() // a failed collector costs only its own metrics
	current := make(map[Metric]map[string]float64, len(Windows))
	for _, family := range families {
		metric := Metric(family.GetName())
		if _, followed := Windows[metric]; !followed {
			continue
		}
		values := make(map[string]float64)
		current[metric] = values
		for _, m := range family.GetMetric() {
			label := ""
			if labels := m.GetLabel(); len(labels) > 0 {
				label = labels[0].GetValue()
			}
			if h := m.GetHistogram(); h != nil {
				values[Fast] = countUpTo(h.GetBucket(), SlowFsync.Seconds())
				values[Slow] = float64(h.GetSampleCount()) - values[Fast]
			} else if v := m.GetGauge().GetValue() + m.GetCounter().GetValue(); !math.IsNaN(v) {
				values[label] += max(-Infinite, min(v, Infinite))
			}
		}
	}
	return current
}

type bucket interface {
	GetUpperBound() float64
	GetCumulativeCount() uint64
}

// countUpTo estimates the number of observations up to a limit. It interpolates as histogram_quantile does.
func countUpTo[B bucket](buckets []B, limit float64) (count float64) {
	lower := 0.0
	for _, b := range buckets {
		upper, total := b.GetUpperBound(), float64(b.GetCumulativeCount())
		if upper >= limit {
			return count + (total-count)*(limit-lower)/(upper-lower)
		}
		lower, count = upper, total
	}
	return count
}
