package admin

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/placement/reshard"
	"github.com/latchkey-db/latchkey/system"
)

func TestRatesCoverTheWindow(t *testing.T) {
	var l load
	at := func(second int) sample {
		// 100 writes per second for 20 seconds, and 3 reads per second throughout.
		return sample{at: time.Unix(int64(second), 0), writes: 100 * int64(min(second, 20)), reads: 3 * int64(second)}
	}
	want := map[int]float64{1: 100, 20: 100, 25: 50, 30: 0}
	for second := range 31 {
		if writes, ok := want[second]; ok {
			if w, r := l.rates(2, at(second)); w != writes || r != 3 {
				t.Errorf("second %d: %v writes and %v reads per second, want %v and 3", second, w, r, writes)
			}
		}
		l.add(map[uint64]sample{2: at(second)})
	}
	l.add(map[uint64]sample{3: {at: time.Unix(31, 0)}})
	if w, _ := l.rates(3, sample{at: time.Unix(31, 1000), writes: 2}); w != 2 {
		t.Errorf("two writes in a shard's first microsecond give a rate of %v", w)
	}
	if _, kept := l.samples[2]; kept {
		t.Error("the samples of a retired shard are kept")
	}
}

func TestOutcomes(t *testing.T) {
	var o outcomes
	last := &system.State{Cluster: system.ClusterRecord{Epoch: 4}, Reshard: system.ReshardRecord{Failures: 1}}
	for _, step := range []struct{ epoch, failures, committed, aborted uint64 }{{4, 1, 0, 0}, {4, 3, 0, 2}, {5, 0, 1, 2}, {7, 1, 3, 3}} {
		now := &system.State{Cluster: system.ClusterRecord{Epoch: step.epoch}, Reshard: system.ReshardRecord{Failures: step.failures}}
		o.add(last, now)
		if last = now; uint64(o.committed.Load()) != step.committed || uint64(o.aborted.Load()) != step.aborted {
			t.Errorf("%+v: %d committed, %d aborted", step, o.committed.Load(), o.aborted.Load())
		}
	}
}

// These errors are hard to provoke in a real process, and clients rely on them to mean that nothing changed.
func TestRefusalsKeepTheirDetails(t *testing.T) {
	for is, code := range map[error]codes.Code{
		reshard.ErrNoRoom: codes.ResourceExhausted, reshard.ErrAborted: codes.Aborted, reshard.ErrMembers: codes.FailedPrecondition,
	} {
		err := fmt.Errorf("%w: details", is)
		if got := status.Convert(new(placement).status(err)); got.Code() != code || got.Message() != "latchkey: "+err.Error() {
			t.Errorf("%v becomes %v", err, got)
		}
	}
}
