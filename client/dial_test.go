package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/fence"
)

func TestClosedClientKeepsAMinimumAndItsConnections(t *testing.T) {
	const minimum = 3 * fakeTTL
	synctest.Test(t, func(t *testing.T) {
		f, began := newFake(t), time.Now()
		f.c.closeEtcd = true
		g, err := f.Acquire(t.Context(), "a", HoldAtLeast(minimum))
		check(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		wantError(t, f.c.Close(ctx), context.Canceled)
		wantError(t, g.Lost(), ErrClosed)
		wantError(t, g.Release(ctx), context.Canceled)
		time.Sleep(minimum - time.Second)
		check(t, g.ended())
		check(t, f.c.Close(t.Context()))
		if took := time.Since(began); took != minimum {
			t.Errorf("Close returned after %v, want %v", took, minimum)
		}
		synctest.Wait()
		wantError(t, f.c.etcd.Ctx().Err(), context.Canceled)
	})
}

func TestDialLogsFailedAttemptsOnlyForDebugging(t *testing.T) {
	for _, level := range []slog.Level{slog.LevelInfo, slog.LevelDebug} {
		want := level == slog.LevelDebug
		path := filepath.Join(t.TempDir(), "log")
		log, err := os.Create(path)
		check(t, err)
		c, err := Dial(Config{Endpoints: []string{harness.FreeAddr(t)}, Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: level}))})
		check(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 0)
		_, err = c.Etcd().Get(ctx, "a")
		cancel()
		wantError(t, err, context.DeadlineExceeded)
		c.callBack("listener", func() { panic("own problem") })
		check(t, c.Close(t.Context()))
		check(t, log.Close())

		out, err := os.ReadFile(path)
		check(t, err)
		if text := string(out); strings.Contains(text, "DeadlineExceeded") != want || strings.Contains(text, "WARN") || !strings.Contains(text, "own problem") {
			t.Errorf("the log at level %v is:\n%s", level, text)
		}
	}
}

// startTLS starts a node with httptest's certificate, and returns its address and a configuration that trusts it.
func startTLS(t *testing.T) (string, *tls.Config) {
	t.Helper()
	source := httptest.NewTLSServer(nil)
	defer source.Close()
	key, err := x509.MarshalPKCS8PrivateKey(source.TLS.Certificates[0].PrivateKey)
	check(t, err)
	write := func(kind string, der []byte) string {
		path := filepath.Join(t.TempDir(), "pem")
		check(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}
	addr := harness.FreeAddr(t)
	p := &harness.Process{T: t, Dir: t.TempDir(), Addr: addr, Args: []string{
		"--listen-client-urls", "https://" + addr, "--advertise-client-urls", "https://" + addr, "--bcrypt-cost", "4",
		"--cert-file", write("CERTIFICATE", source.Certificate().Raw), "--key-file", write("PRIVATE KEY", key),
	}}
	p.Launch()
	t.Cleanup(p.Kill)
	roots := x509.NewCertPool()
	roots.AddCert(source.Certificate())
	return addr, &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
}

func TestDialWithTLSAndCredentials(t *testing.T) {
	t.Parallel()
	addr, trust := startTLS(t)
	ctx := minuteContext(t)
	connect := func(endpoint, password string) *Client {
		c, err := Dial(Config{Endpoints: []string{endpoint}, TLS: trust, TTL: longTTL, Credentials: func(context.Context) (string, string, error) {
			return "root", password, nil
		}})
		check(t, err)
		t.Cleanup(func() { _ = c.Close(ctx) })
		return c
	}
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	admin := connect(addr, "secret")
	must(admin.Holders(ctx, "a")) // waits for the node
	must(admin.Etcd().RoleAdd(ctx, "root"))
	must(admin.Etcd().UserAdd(ctx, "root", "secret"))
	must(admin.Etcd().UserGrantRole(ctx, "root", "root"))
	must(admin.Etcd().AuthEnable(ctx))

	for _, endpoint := range []string{addr, "https://" + addr} {
		c := connect(endpoint, "secret")
		check(t, c.TryDo(ctx, "a", func(context.Context, fence.Token) error { return nil }))
		check(t, c.Close(ctx))
	}
	_, err := connect(addr, "wrong").Acquire(ctx, "a")
	wantError(t, err, rpctypes.ErrAuthFailed)
}
