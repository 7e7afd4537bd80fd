package clientconn

import (
	"testing"
	"testing/synctest"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

func TestEncodingIsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, c := budget.New(budget.Config{Limit: 1, Queue: 1}), &Conn{name: "reader"}
		g, _ := b.TryAcquire(t.Context(), 1)
		defer c.JSONTransfer(b, 40<<20, g.Release)()
		go func() { _, _ = b.Acquire(t.Context(), 1) }()
		synctest.Wait()
		for range 3 * maxQuietChecks {
			if c.StallsOthers() {
				t.Fatal("the connection stalls before the server has written")
			}
		}
	})
}
