package admin

import (
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/placement/control"
	"github.com/latchkey-db/latchkey/system"
)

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
		control.ErrNoRoom: codes.ResourceExhausted, control.ErrAborted: codes.Aborted, control.ErrMembers: codes.FailedPrecondition,
	} {
		err := fmt.Errorf("%w: details", is)
		if got := status.Convert(new(placementServer).status(err)); got.Code() != code || got.Message() != "latchkey: "+err.Error() {
			t.Errorf("%v becomes %v", err, got)
		}
	}
}
