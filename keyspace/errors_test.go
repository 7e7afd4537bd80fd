package keyspace

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Callers undo the preparations of a write that was not applied. So an unknown outcome takes precedence over any other cause.
func TestUnknownOutcomeIsNeitherRejectedNorOverloaded(t *testing.T) {
	for _, unknown := range []error{context.Canceled, context.DeadlineExceeded, raft.ErrTimeout, raft.ErrStopped} {
		for _, other := range slices.Concat(rejected, overloaded, needsLogin) {
			if err := errors.Join(other, unknown); Rejected(err) || Overloaded(err) {
				t.Errorf("%q: rejected %t, overloaded %t", err, Rejected(err), Overloaded(err))
			}
		}
	}
}
