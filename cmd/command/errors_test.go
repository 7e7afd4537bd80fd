package command

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestTimeoutSurvivesRewording(t *testing.T) {
	timeout := fmt.Errorf("%w: %w", errNoAnswer, status.Error(codes.Unavailable, "down"))
	for i, err := range []error{withoutCode(timeout), explainShardError(timeout), &exitError{exitFailed, timeout}} {
		if !errors.Is(err, errNoAnswer) || err.Error() != timeout.Error() {
			t.Errorf("case %d: got %v, want errNoAnswer with an unchanged text", i, err)
		}
	}
}

// The texts are those that released servers send.
func TestRejectedRemovals(t *testing.T) {
	for text, retried := range map[string]bool{
		"a removal is unfinished: n2 is down and still leaving": true,
		"another reason": false,
	} {
		err := decodeRemoval(status.Error(codes.FailedPrecondition, "latchkey: "+text))
		if shown := explainShardError(err).Error(); mayPass(err) != retried || shown != text {
			t.Errorf("%q: retried %t, shown as %q", text, mayPass(err), shown)
		}
	}
	if err := decodeRemoval(status.Error(codes.Unavailable, "etcdserver: unhealthy cluster")); !errors.Is(err, errOthersUnhealthy) {
		t.Errorf("got %v, want %v", err, errOthersUnhealthy)
	}
}
