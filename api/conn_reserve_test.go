package api

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// untilClosed sends a request on a new connection, and returns all that arrives until the server closes it.
func (l *limited) untilClosed(request, body string) string {
	c, err := l.listener.Dial()
	if err != nil {
		return err.Error()
	}
	l.t.Cleanup(func() { _ = c.Close() })
	_, _ = fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: test\r\nContent-Length: %d\r\n\r\n%s", request, len(body), body)
	_ = c.SetReadDeadline(time.Now().Add(10 * minIdle))
	response, _ := io.ReadAll(c)
	return string(response)
}

// A proxy opens a connection for each renewal, from the same host as all watches and waits.
func TestWaitsLeaveConnectionsForShortCalls(t *testing.T) {
	for request, body := range map[string]string{
		"POST /v3/watch":             `{"create_request":{"key":"bA=="}}`,
		"POST /v3/lock/lock":         `{"name":"bA=="}`,
		"GET /api/v1/locks/l/watch":  "",
		"POST /api/v1/locks/acquire": `{"lock_key":"l","client_id":"c","lease_time_ms":60000,"block_time_ms":30000}`,
	} {
		t.Run(request, func(t *testing.T) {
			withLimits(t, budget.Limits{Connections: 8}, func(l *limited) {
				t := l.t
				_, err := v3lockpb.NewLockClient(l.dial()).Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("l")})
				check(t, err)
				for range 6 {
					go l.untilClosed(request, body)
					synctest.Wait()
				}
				began := time.Now()
				var surplus sync.WaitGroup
				for range 20 {
					surplus.Go(func() {
						if got := l.untilClosed(request, body); !strings.HasPrefix(got, "HTTP/1.1 429") || !strings.Contains(got, "Retry-After") {
							t.Errorf("a surplus call got %.40q", got)
						}
					})
				}
				surplus.Wait()
				if status, _ := l.post(t.Context(), "/v3/kv/range", `{"key":"bA=="}`); status != http.StatusOK || time.Since(began) > 0 {
					t.Errorf("a short call got status %d after %v", status, time.Since(began))
				}
				time.Sleep(2 * minIdle)
				if status, _ := l.post(t.Context(), "/v3/watch", `{"create_request":{"key":"bA=="}}`); status != http.StatusOK {
					t.Errorf("leaked calls keep out a new watch: status %d", status)
				}
			})
		})
	}
}
