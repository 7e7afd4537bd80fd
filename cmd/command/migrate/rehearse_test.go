package migrate

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/backoff"

	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/latchkeytest"
)

func TestRehearsalListsShortLeasesAndFreezesNothing(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	for range examples {
		f.must(f.Client.Grant(t.Context(), 100))
	}
	f.must(f.Client.Grant(t.Context(), 600))
	shortest := f.hold("", 90)
	f.intercept(func(request any) error {
		if freezes(request) {
			t.Error("the rehearsal froze the cluster")
		}
		return nil
	})
	f.m.Settle = time.Hour
	got, err := Rehearse(t.Context(), f.m.Config, Rehearsal{Switch: time.Minute})
	f.must(got, err)
	if got.Keys != 1 || got.Leases != examples+2 || got.Short != examples+1 || len(got.Examples) != examples || got.Snapshot != time.Hour {
		t.Fatalf("forecast: %+v", got)
	}
	if first := got.Examples[0]; first.ID != int64(shortest) || first.TTL != 90 || string(first.Key) != "lock/1" {
		t.Errorf("the shortest lease: %+v", first)
	}
	if left := f.files(); len(left) > 0 {
		t.Errorf("files: %q", left)
	}

	f.hold(queue.ValuePrefix+"{}", 600)
	if _, err := Rehearse(t.Context(), f.m.Config, Rehearsal{}); err == nil || !strings.Contains(err.Error(), "lock API") {
		t.Errorf("a rehearsal of a migration that would fail: %v", err)
	}
}

func TestRehearsalReportsAFailedRestore(t *testing.T) {
	t.Parallel()
	m := newFixture(t, &latchkeytest.Server{}).m
	m.ToEtcd = false
	r := Rehearsal{Restore: func(context.Context, string, string) error { return context.Canceled }}
	if err := m.timeRestore(t.Context(), r, m.Path, contents{}, &Forecast{}); err == nil {
		t.Error("no error")
	}
}

// The model must cover every schedule of gRPC's backoff.
func TestRenewalPauseCoversTheBackoff(t *testing.T) {
	t.Parallel()
	for outage := time.Duration(0); outage < time.Minute; outage += 50 * time.Millisecond {
		for _, jitter := range []float64{1 - backoff.DefaultConfig.Jitter/2, 1, 1 + backoff.DefaultConfig.Jitter} {
			var attempt time.Duration
			for wait := float64(backoff.DefaultConfig.BaseDelay); attempt <= outage; wait *= backoff.DefaultConfig.Multiplier {
				attempt += time.Duration(wait * jitter)
			}
			if pause := renewalPause(outage); attempt+clientTick > pause {
				t.Fatalf("an outage of %v ends with an attempt at %v, but the model says %v", outage, attempt, pause)
			}
		}
	}
	if got := safeTTL(renewalPause(2 * time.Second)); got != 9 {
		t.Errorf("the default switch needs a TTL of %d s", got)
	}
}
