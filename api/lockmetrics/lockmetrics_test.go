package lockmetrics

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// want checks the number and total duration of the ended holds.
func want(t *testing.T, m *Metrics, holds uint64, seconds float64) {
	t.Helper()
	held := gather(t, m)["latchkey_lock_hold_seconds"][""].GetHistogram()
	if held.GetSampleCount() != holds || held.GetSampleSum() != seconds {
		t.Errorf("%d holds of %v s; want %d, %v", held.GetSampleCount(), held.GetSampleSum(), holds, seconds)
	}
}

// gather returns the series by their name and prefix.
func gather(t *testing.T, m *Metrics) map[string]map[string]*dto.Metric {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(m.tenants)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string]map[string]*dto.Metric)
	for _, family := range families {
		all[family.GetName()] = make(map[string]*dto.Metric)
		for _, series := range family.GetMetric() {
			all[family.GetName()][series.GetLabel()[0].GetValue()] = series
		}
	}
	return all
}

func TestReentrantGrantContinuesTheHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New()
		m.Held(1, "a/1", 10)
		time.Sleep(time.Second)
		m.Held(1, "a/1", 10)
		m.KeyDetached(1, []byte("plain"), 11)
		m.KeyDetached(2, []byte("a/1"), 11)
		time.Sleep(time.Second)
		m.KeyDetached(1, []byte("a/1"), 11)
		want(t, m, 1, 2)
	})
}

func TestLaggingReplicaDoesNotEndTheNextHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New()
		m.Held(1, "a/1", 10)
		time.Sleep(time.Second)
		m.Held(1, "a/1", 12)
		m.KeyDetached(1, []byte("a/1"), 11)
		time.Sleep(4 * time.Second)
		m.KeyDetached(1, []byte("a/1"), 12)
		want(t, m, 2, 5)
	})
}

func TestMemoryIsBounded(t *testing.T) {
	m := New()
	for lease := range int64(maxHolds + 10) {
		m.Held(lease, "a/1", 1)
	}
	if len(m.holds) != maxHolds {
		t.Errorf("%d holds, want %d", len(m.holds), maxHolds)
	}
}
