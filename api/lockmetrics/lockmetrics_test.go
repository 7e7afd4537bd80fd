package lockmetrics

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// want checks the number and total duration of the ended holds, and the expiries.
func want(t *testing.T, m *Metrics, holds uint64, seconds, expiries float64) {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(m.expiries, m.held)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	expired, held := families[0].Metric[0].GetCounter().GetValue(), families[1].Metric[0].GetHistogram()
	if held.GetSampleCount() != holds || held.GetSampleSum() != seconds || expired != expiries {
		t.Errorf("%d holds of %v s, %v expiries; want %d, %v, %v", held.GetSampleCount(), held.GetSampleSum(), expired, holds, seconds, expiries)
	}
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
		want(t, m, 1, 2, 0)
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
		want(t, m, 2, 5, 0)
	})
}

func TestExpiryCountsOnlyCurrentHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New()
		for _, key := range []string{"a/1", "b/1", "c/1"} {
			m.Held(1, key, 10)
		}
		m.KeyDetached(1, []byte("a/1"), 11)
		m.LeaseExpired(1, false)
		m.LeaseExpired(2, false)
		want(t, m, 1, 0, 2)
	})
}

func TestMemoryIsBounded(t *testing.T) {
	m := New()
	for lease := range int64(maxHolds + 10) {
		m.Held(lease, "a/1", 1)
	}
	if len(m.holds) != maxHolds || len(m.perLease) != maxHolds {
		t.Errorf("%d holds on %d leases, want %d", len(m.holds), len(m.perLease), maxHolds)
	}
}
