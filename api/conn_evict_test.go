package api

import (
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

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
