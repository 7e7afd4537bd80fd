package remote

import (
	"testing"
)

// A request without an epoch must not pass the auth epoch barrier.
func TestAuthEpochIsRequired(t *testing.T) {
	r := reader{rest: appendEpoch(nil, 300)}
	if got := r.epoch(); got != 300 || r.done() != nil {
		t.Errorf("read epoch %d, want 300", got)
	}
	if r.epoch(); r.done() == nil {
		t.Error("a missing epoch was accepted")
	}
}
