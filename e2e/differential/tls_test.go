//go:build integration

package differential

import (
	"crypto/tls"
	"io"
	"net/http"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// onlyH2 accepts the servers' self-signed certificates.
func onlyH2() *tls.Config { return &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}} }

func overTLS() grpc.DialOption { return grpc.WithTransportCredentials(credentials.NewTLS(onlyH2())) }

// startBothWithTLS starts servers whose one client port has TLS.
func startBothWithTLS(t *testing.T) (etcd, latchkey *server) {
	t.Helper()
	etcd = startEtcd(t, "etcd", func(c *embed.Config) {
		c.ListenClientUrls, c.ClientAutoTLS, c.SelfSignedCertValidity = urls(t, "https://127.0.0.1:0"), true, 1
	})
	return etcd, dial(t, "latchkey", launchLatchkey(t, "--listen-client-urls", "https://"+harness.FreeAddr(t), "--auto-tls")(), overTLS())
}

func TestDifferentialOverTLS(t *testing.T) {
	t.Parallel()
	etcd, latchkey := startBothWithTLS(t)
	runDifferential(t, etcd, latchkey, testenv.Seed(t), setting(t, opsVariable, 1500))
}

// h2Client is one HTTP/2 connection over TLS.
type h2Client struct {
	*http2.ClientConn

	t *testing.T
	s *server
}

func dialH2(t *testing.T, s *server) h2Client {
	t.Helper()
	raw, err := tls.Dial("tcp", s.address, onlyH2())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { raw.Close() })
	raw.SetDeadline(time.Now().Add(time.Minute))
	conn, err := new(http2.Transport).NewClientConn(raw) //nolint:staticcheck // its replacement cannot send a ping
	if err != nil {
		t.Fatal(err)
	}
	return h2Client{conn, t, s}
}

func (c h2Client) pingOften() {
	for i := range 10 {
		if err := c.Ping(c.t.Context()); err != nil {
			c.t.Fatalf("%s: ping %d: %v", c.s.name, i, err)
		}
	}
}

func (c h2Client) wantOK(method, path, contentType string) {
	req, _ := http.NewRequestWithContext(c.t.Context(), method, "https://"+c.s.address+path, nil)
	req.Header.Set("Content-Type", contentType)
	resp, err := c.RoundTrip(req)
	if err != nil {
		c.t.Fatalf("%s: %s: %v", c.s.name, path, err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		c.t.Errorf("%s: %s: %s, %v", c.s.name, path, resp.Status, err)
	}
}

func (c h2Client) call() {
	c.wantOK(http.MethodPost, "/etcdserverpb.Lease/LeaseKeepAlive", "application/grpc")
}

func TestTLSPortAdmitsAnyPings(t *testing.T) {
	t.Parallel()
	etcd, latchkey := startBothWithTLS(t)
	for _, s := range []*server{etcd, latchkey} {
		c := dialH2(t, s)
		for range 2 {
			c.pingOften()
			c.call()
		}
	}
}

func TestTLSPortServesHTTPAfterSilence(t *testing.T) {
	t.Parallel()
	etcd, latchkey := startBothWithTLS(t)
	clients := []h2Client{dialH2(t, etcd), dialH2(t, latchkey)}
	<-time.After(11 * time.Second) // longer than the TLS handshake's timeout
	for _, c := range clients {
		for range 2 {
			c.wantOK(http.MethodGet, "/health", "text/plain")
			c.call()
		}
	}
}
