//go:build integration && clients

package contract

import (
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// incidentalWork is not part of a block: connections, the monitor of a hold that lasts, and a new client's survey of its endpoints.
var incidentalWork = []string{dialWork, streamWork, "monitor", "version", "check", "memberlist"}

// roundTrips counts the requests of a block under a free lock. docs/design/clients.md says why each is needed.
func roundTrips(e *env) {
	// A stall of the machine adds a probe or a renewal, but never removes a request.
	const tries = 5
	m, want := e.connectMeter(), work{}
	for _, method := range e.lang.blockCalls {
		want[method]++
	}
	for range tries {
		got := countBlock(e, m)
		e.awaitQueue(harness.Promptly)
		maps.DeleteFunc(got, func(kind string, _ int) bool { return slices.Contains(incidentalWork, kind) })
		if maps.Equal(got, want) {
			return
		}
		e.Logf("the block took %v", got)
	}
	e.Fatalf("none of %d blocks took exactly the requests %v", tries, e.lang.blockCalls)
}

// countBlock returns the work of a client's second block, or of its only one if it ends with its lock.
func countBlock(e *env, m *meter) work {
	if !e.lang.has("reused_session") {
		w := e.spawn("work", "holder", longTTL, "form=block")
		m.take()
		w.send("start")
		w.token("acquired")
		w.release()
		return m.take()
	}
	w := e.reuser(longTTL)
	w.cycle("-first")
	m.take()
	w.cycle("")
	return m.take()
}
