package leadership

import (
	"testing"
	"testing/synctest"

	"github.com/latchkey-db/latchkey/router/reports"
)

// A stopping node starts no more tasks. Close must not wait for a review that never ran.
func TestCloseAfterARejectedReview(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rejected := 0
		p := NewPolicy(Config{Election: rounds * reviewInterval, Go: func(func()) bool {
			rejected++
			return false
		}})
		p.review(t.Context(), reports.Condition{})
		if rejected != 1 {
			t.Fatalf("%d reviews were attempted, want 1", rejected)
		}
		p.Close()
	})
}
