//go:build integration && clients

package contract

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

var nginxBinary = sync.OnceValues(func() (string, error) {
	cmd := exec.Command("../../.ci/nginx")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	return strings.TrimSpace(string(out)), err
})

// nginxConfig leaves every timeout, buffer and retry setting at its default. worker_connections is Debian's.
const nginxConfig = `daemon off;
master_process off;
pid nginx.pid;
error_log error.log;
events { worker_connections 768; }
http {
  access_log off;
  client_body_temp_path body;
  proxy_temp_path proxy;
  fastcgi_temp_path fastcgi;
  scgi_temp_path scgi;
  uwsgi_temp_path uwsgi;
  %s
}
`

// startNginx returns the address of an nginx that balances gRPC or HTTP requests among the upstreams.
func startNginx(t *testing.T, grpc bool, upstreams []string) string {
	t.Helper()
	addr := harness.FreeAddr(t)
	listen, pass := addr, "proxy_pass http://latchkey"
	if grpc {
		listen, pass = addr+" http2", "grpc_pass grpc://latchkey"
	}
	const servers = "upstream latchkey { server %s; } server { listen %s; location / { %s; } }"
	runNginx(t, fmt.Sprintf(servers, strings.Join(upstreams, "; server "), listen, pass), addr)
	return addr
}

// runNginx starts an nginx with servers in its http block, and waits until it listens on addr.
func runNginx(t *testing.T, servers, addr string) {
	t.Helper()
	binary, err := nginxBinary()
	check(t, err)
	dir := t.TempDir()
	config := filepath.Join(dir, "nginx.conf")
	check(t, os.WriteFile(config, fmt.Appendf(nil, nginxConfig, servers), 0o600))
	cmd := exec.CommandContext(t.Context(), binary, "-p", dir, "-c", config)
	cmd.Stderr = os.Stderr
	check(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test's context kills it
		if log, _ := os.ReadFile(filepath.Join(dir, "error.log")); t.Failed() && len(log) > 0 {
			t.Logf("the end of nginx's log:\n%s", log[max(0, len(log)-1000):])
		}
	})
	for deadline := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			_ = conn.Close()
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("nginx does not listen: %v", err)
		}
	}
}
