//go:build integration

package clients

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// withoutWatches returns the address of a gRPC proxy whose watches stay silent, as on a frozen node.
func withoutWatches(t *testing.T, addr string) string {
	t.Helper()
	h2c := new(http.Protocols)
	h2c.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: h2c}
	t.Cleanup(transport.CloseIdleConnections)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
	proxy.Transport = transport
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/etcdserverpb.Watch/") {
			<-r.Context().Done()
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	server.Config.Protocols = h2c
	server.Start()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// A command that exits before latchkey hears of a force-release has still run without the lock.
func TestLockCommandReportsAnUnnoticedForceRelease(t *testing.T) {
	t.Parallel()
	p := harness.NewProcess(t)
	const script = `"$0" locks force-release a "$LATCHKEY_FENCING_TOKEN"`
	cmd := latchkey(t, p, "lock", "a", "--endpoints", withoutWatches(t, p.Addr), "--", "sh", "-c", script, must(harness.Server()))
	if code, _, said := outcome(t, cmd); code != 1 || !strings.Contains(said, `lost lock "a"`) {
		t.Errorf("got exit status %d and %q, want 1 and a lost lock", code, said)
	}
}
