package node

import (
	"crypto/tls"
	"log/slog"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/metrics"
)

// The key becomes usable without a new size or time, as it does after a chmod.
func TestReloadIsRetried(t *testing.T) {
	f := newFiles(t)
	g := greet(t, f.settings)
	client := f.client(f.ca.issue("ann", 2*time.Hour))
	next := f.ca.issue("server", 2*time.Hour)
	writePair(t, f.path("server"), next)
	key, err := os.ReadFile(f.settings.KeyFile)
	check(t, err)
	for _, step := range []struct {
		key  []byte
		want tls.Certificate
	}{{make([]byte, len(key)), f.server}, {key, next}} {
		check(t, os.WriteFile(f.settings.KeyFile, step.key, 0o600))
		check(t, os.Chtimes(f.settings.KeyFile, time.Unix(0, 1), time.Unix(0, 1)))
		state, err := g.call(client)
		check(t, err)
		if got := state.PeerCertificates[0]; !got.Equal(step.want.Leaf) {
			t.Errorf("served certificate %v, want %v", got.SerialNumber, step.want.Leaf.SerialNumber)
		}
	}
}

func TestGarbageAuthorityIsNotLoaded(t *testing.T) {
	f := newFiles(t)
	g := greet(t, f.settings)
	write(t, f.settings.TrustedCAFile, []byte("garbage"))
	g.want("after the CA file broke", f.client(f.ca.issue("ann", 2*time.Hour)), "")
	if !strings.Contains(g.log.String(), "contains no CA certificate") {
		t.Errorf("the log: %s", g.log)
	}
}

// peerTLSOf loads peer certificates as a node with an https peer URL does.
func peerTLSOf(t *testing.T, settings config.TLS) (*Node, peerTLS) {
	t.Helper()
	n := &Node{metrics: metrics.New(), peerListeners: []listener{{secure: true}}}
	secure, err := n.openPeerTLS(&Options{Config: &config.Config{PeerTLS: settings}, Log: slog.New(slog.DiscardHandler)})
	check(t, err)
	return n, secure
}

func TestOutgoingPeerConnections(t *testing.T) {
	f := newFiles(t)
	g := greet(t, f.settings)
	writePair(t, f.path("own"), f.ca.issue("own", 2*time.Hour))
	f.ca.revoke(f.path("crl"))
	_, secure := peerTLSOf(t, config.TLS{CertFile: f.path("own.pem"), KeyFile: f.path("own.key"), TrustedCAFile: f.path("ca.pem"), CRLFile: f.path("crl")})
	dial := func(what, fault string) {
		t.Helper()
		client, err := secure.dialing()
		check(t, err)
		client.ServerName = "127.0.0.1"
		g.want(what, client, fault)
	}
	dial("a good peer", "")
	write(t, f.path("own.key"), []byte("broken"))
	dial("with a broken key file", "")
	f.ca.revoke(f.path("crl"), f.server)
	dial("a revoked peer", "revoked")
}

func TestPeerAuthorityIsReloaded(t *testing.T) {
	f := newFiles(t)
	_, secure := peerTLSOf(t, f.settings)
	writePEM(t, f.path("ca.pem"), "CERTIFICATE", f.other.cert.Raw)
	serving, err := secure.serving.GetConfigForClient(nil)
	check(t, err)
	dialing, err := secure.dialing()
	check(t, err)
	if !serving.ClientCAs.Equal(f.other.pool()) || !dialing.RootCAs.Equal(f.other.pool()) {
		t.Error("the previous CA is still trusted")
	}
}

// expiries returns the expiry metric by its label.
func expiries(t *testing.T, n *Node) map[string]float64 {
	t.Helper()
	families, err := n.metrics.Registry.Gather()
	check(t, err)
	all := make(map[string]float64)
	for _, family := range families {
		if family.GetName() == "latchkey_certificate_expiry_timestamp_seconds" {
			for _, m := range family.GetMetric() {
				all[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
			}
		}
	}
	return all
}

func TestCertificateExpiryMetric(t *testing.T) {
	f := newFiles(t)
	shown := f.ca.issue("shown", 90*time.Minute)
	writePair(t, f.path("shown"), shown)
	settings := f.settings
	settings.ShownCertFile, settings.ShownKeyFile = f.path("shown.pem"), f.path("shown.key")
	n, _ := peerTLSOf(t, settings)
	if got := expiries(t, n); got["peer"] != float64(shown.Leaf.NotAfter.Unix()) || !math.IsInf(got["client"], 1) {
		t.Errorf("with peer TLS only: %v", got)
	}
	n.listeners = []listener{{secure: true}}
	check(t, n.openTLS(&Options{Config: &config.Config{ClientTLS: f.settings}, Log: slog.New(slog.DiscardHandler)}))
	writePair(t, f.path("shown"), f.ca.issue("shown", 9*time.Hour))
	if got, want := expiries(t, n), float64(f.server.Leaf.NotAfter.Unix()); got["peer"] != want || got["client"] != want {
		t.Errorf("after a renewal: %v, want %v", got, want)
	}
}
