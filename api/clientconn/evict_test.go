package clientconn

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// An HTTP holder's connection is idle between renewals. If a leaked watch took its place, the holder could not reconnect.
func TestConnectionsOfHoldersAreSpared(t *testing.T) {
	cs := NewSet(budget.NewSet(budget.Limits{Connections: 4}))
	holder := func(idle time.Duration) *Conn {
		c := &Conn{opened: time.Now().Add(-idle)}
		c.lastCall.Store(1)
		c.holder.Store(true)
		cs.open[c] = struct{}{}
		return c
	}
	oldest := holder(20 * time.Second)
	holder(10 * time.Second)
	if cs.victimLocked("", allConns) != nil {
		t.Error("a holder's connection would be evicted")
	}
	holder(5 * time.Second)
	if cs.victimLocked("", allConns) != oldest {
		t.Error("idle holders keep more than half of the connections")
	}
	if stale := holder(2 * holderIdle); cs.victimLocked("", allConns) != stale {
		t.Error("a connection is spared although it has stopped renewing")
	}
}

func TestHostsShareConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cs := NewSet(budget.NewSet(budget.Limits{Connections: 32}))
		watch := func(host string, count int, pins int64) {
			for range count {
				raw, _ := net.Pipe()
				c := &Conn{Conn: raw, set: cs, host: host}
				cs.admit(c)
				c.Begin()
				c.watches.Store(1)
				c.pins.Store(pins)
				time.Sleep(2 * minIdle)
			}
		}
		watch("early", 1, 0)
		watch("leaky", 40, 0)
		watch("late", 5, 0)
		watch("leaky", 40, 1)
		if cs.hosts["early"] != 1 || cs.hosts["late"] != 5 {
			t.Errorf("connections by host: %v", cs.hosts)
		}
		for _, c := range cs.All() {
			c.Close()
		}
		watch("leaky", 40, 1)
		watch("late", 2, 0)
		if cs.hosts["late"] != 2 {
			t.Errorf("pinned connections of one host leave no room: %v", cs.hosts)
		}
	})
}
