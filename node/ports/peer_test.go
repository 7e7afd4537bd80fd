package ports

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/node/config"
)

// The key becomes usable without a new size or time, as it does after a chmod.
func TestReloadIsRetried(t *testing.T) {
	f := testcert.NewFiles(t)
	g := greet(t, f.Settings)
	client := f.Client(f.CA.Issue("ann", 2*time.Hour))
	next := f.CA.Issue("server", 2*time.Hour)
	testcert.WritePair(t, f.Path("server"), next)
	key, err := os.ReadFile(f.Settings.KeyFile)
	check(t, err)
	for _, step := range []struct {
		key  []byte
		want tls.Certificate
	}{{make([]byte, len(key)), f.Server}, {key, next}} {
		check(t, os.WriteFile(f.Settings.KeyFile, step.key, 0o600))
		check(t, os.Chtimes(f.Settings.KeyFile, time.Unix(0, 1), time.Unix(0, 1)))
		state, err := g.call(client)
		check(t, err)
		if got := state.PeerCertificates[0]; !got.Equal(step.want.Leaf) {
			t.Errorf("served certificate %v, want %v", got.SerialNumber, step.want.Leaf.SerialNumber)
		}
	}
}

func TestGarbageAuthorityIsNotLoaded(t *testing.T) {
	f := testcert.NewFiles(t)
	g := greet(t, f.Settings)
	testcert.Write(t, f.Settings.TrustedCAFile, []byte("garbage"))
	g.want("after the CA file broke", f.Client(f.CA.Issue("ann", 2*time.Hour)), "")
	if !strings.Contains(g.log.String(), "contains no CA certificate") {
		t.Errorf("the log: %s", g.log)
	}
}

// peerTLSOf loads peer certificates as a node with an https peer URL does.
func peerTLSOf(t *testing.T, settings config.TLS) PeerTLS {
	t.Helper()
	secure, err := LoadPeerTLS(&config.Config{PeerTLS: settings, ListenPeerURLs: types.URLs{{Scheme: "https"}}}, slog.New(slog.DiscardHandler))
	check(t, err)
	return secure
}

func TestOutgoingPeerConnections(t *testing.T) {
	f := testcert.NewFiles(t)
	g := greet(t, f.Settings)
	testcert.WritePair(t, f.Path("own"), f.CA.Issue("own", 2*time.Hour))
	f.CA.Revoke(f.Path("crl"))
	secure := peerTLSOf(t, config.TLS{CertFile: f.Path("own.pem"), KeyFile: f.Path("own.key"), TrustedCAFile: f.Path("ca.pem"), CRLFile: f.Path("crl")})
	dial := func(what, fault string) {
		t.Helper()
		raw, err := net.Dial("tcp", g.addr)
		check(t, err)
		client, err := secure.Dialing(raw, "127.0.0.1")
		check(t, err)
		defer client.Close()
		if _, err := client.Read(make([]byte, 1)); (err == nil) != (fault == "") || !strings.Contains(fmt.Sprint(err), fault) {
			t.Errorf("%s: %v, want %q", what, err, fault)
		}
	}
	dial("a good peer", "")
	testcert.Write(t, f.Path("own.key"), []byte("broken"))
	dial("with a broken key file", "")
	f.CA.Revoke(f.Path("crl"), f.Server)
	dial("a revoked peer", "revoked")
	testcert.WritePEM(t, f.Path("ca.pem"), "CERTIFICATE", f.Other.Cert.Raw)
	dial("a peer of the previous CA", "unknown authority")
}
