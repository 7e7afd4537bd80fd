package api

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/budget"
)

// An HTTP holder's connection is idle between renewals. If a leaked watch took its place, the holder could not reconnect.
func TestConnectionsOfHoldersAreSpared(t *testing.T) {
	cs := newConnections(budget.NewSet(budget.Limits{Connections: 4}))
	holder := func(idle time.Duration) *conn {
		c := &conn{opened: time.Now().Add(-idle)}
		c.lastCall.Store(1)
		c.holder.Store(true)
		cs.open[c] = struct{}{}
		return c
	}
	oldest := holder(20 * time.Second)
	holder(10 * time.Second)
	if cs.idlestLocked() != nil {
		t.Error("a holder's connection would be evicted")
	}
	if holder(5 * time.Second); cs.idlestLocked() != oldest {
		t.Error("idle holders keep more than half of the connections")
	}
	if stale := holder(2 * holderIdle); cs.idlestLocked() != stale {
		t.Error("a connection is spared although it has stopped renewing")
	}
}
