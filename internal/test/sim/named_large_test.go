//go:build integration

package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/direct"
)

// Committed transactions queue up while their participant is unreachable. Together they exceed
// the size limit of one command.
func TestLargeFinishesAreSplit(t *testing.T) {
	coordinated(t, func(c *cluster) {
		c.script(func(k call, _ int) interference { return interference{refuse: k.name == "Finish"} })
		const count = 50
		for i := range count {
			req := puts(fmt.Sprint("a/", i), fmt.Sprint("b/", i))
			req.Success[1].GetRequestPut().Value = make([]byte, 1_400_000)
			if _, err := direct.To(c.node(1).router).Txn(c.tb.Context(), req); err != nil {
				c.tb.Fatal(err)
			}
		}
		if !c.held("b/0") {
			c.unshown("the first transaction has finished")
		}
		c.script(func(call, int) interference { return interference{} })
		time.Sleep(time.Second)
		for i := range count {
			if c.held(fmt.Sprint("b/", i)) {
				c.tb.Fatalf("b/%d is still locked", i)
			}
		}
	})
}
