package api

import (
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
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
	if cs.victimLocked("", allConns) != nil {
		t.Error("a holder's connection would be evicted")
	}
	if holder(5 * time.Second); cs.victimLocked("", allConns) != oldest {
		t.Error("idle holders keep more than half of the connections")
	}
	if stale := holder(2 * holderIdle); cs.victimLocked("", allConns) != stale {
		t.Error("a connection is spared although it has stopped renewing")
	}
}

func TestLeakedConnectionsMakeRoom(t *testing.T) {
	for name, leak := range map[string]func(*limited){
		"HTTP watch":  func(l *limited) { l.post(l.t.Context(), "/v3/watch", `{"create_request":{"key":"bA=="}}`) },
		"gRPC watch":  func(l *limited) { _, _ = pb.NewWatchClient(l.dial()).Watch(l.t.Context()) },
		"waiter":      func(l *limited) { l.post(l.t.Context(), "/v3/lock/lock", `{"name":"bA=="}`) },
		"half a body": func(l *limited) { l.postPart(100, 10) },
	} {
		t.Run(name, func(t *testing.T) {
			withLimits(t, budget.Limits{Connections: 4}, func(l *limited) {
				t, holder := l.t, l.dial()
				_, err := v3lockpb.NewLockClient(holder).Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("l")})
				check(t, err)
				renewals, err := pb.NewLeaseClient(holder).LeaseKeepAlive(t.Context())
				check(t, err)
				for range 6 {
					go leak(l)
					time.Sleep(2 * minIdle)
				}
				if status, _ := l.post(t.Context(), "/v3/kv/range", `{"key":"bA=="}`); status != http.StatusOK {
					t.Errorf("a new client got status %d", status)
				}
				check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
				_, err = renewals.Recv()
				check(t, err)
			})
		})
	}
}

// postPart sends the start of a put on a new connection.
func (l *limited) postPart(size, sent int) net.Conn {
	c, err := l.listener.Dial()
	check(l.t, err)
	check(l.t, c.SetWriteDeadline(time.Now().Add(time.Second)))
	head := "POST /v3/kv/put HTTP/1.1\r\nHost: test\r\nContent-Length: " + strconv.Itoa(size) + "\r\n\r\n"
	_, _ = c.Write([]byte(head + strings.Repeat(" ", sent)))
	return c
}

func TestHostsShareConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cs := newConnections(budget.NewSet(budget.Limits{Connections: 32}))
		watch := func(host string, count int, pins int64) {
			for range count {
				raw, _ := net.Pipe()
				c := &conn{Conn: raw, set: cs, host: host}
				cs.admit(c)
				c.begin()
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
		for _, c := range cs.all() {
			c.Close()
		}
		watch("leaky", 40, 1)
		if watch("late", 2, 0); cs.hosts["late"] != 2 {
			t.Errorf("pinned connections of one host leave no room: %v", cs.hosts)
		}
	})
}

// If each connection waited for the only evictable one, the last would hang for 100 seconds.
func TestBacklogIsRefusedQuickly(t *testing.T) {
	withLimits(t, budget.Limits{Connections: 1}, func(l *limited) {
		began := time.Now()
		var dials sync.WaitGroup
		for range 100 {
			dials.Go(func() { _, _ = l.listener.Dial() })
		}
		if dials.Wait(); time.Since(began) > 2*minIdle {
			l.t.Errorf("the backlog took %v", time.Since(began))
		}
	})
}
