package ports

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"io"
	"log/slog"
	"net"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/node/config"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// greeter greets everybody whose handshake is good.
type greeter struct {
	t    *testing.T
	addr string
	log  *bytes.Buffer
}

// greet serves with what the settings say, until the test ends.
func greet(t *testing.T, settings config.TLS) *greeter {
	t.Helper()
	g := &greeter{t: t, log: &bytes.Buffer{}}
	certs, err := newCertificates(&settings, t.TempDir(), []string{"localhost:1", "127.0.0.1:1"}, slog.New(slog.NewTextHandler(g.log, nil)))
	check(t, err)
	serving, err := certs.serving()
	check(t, err)
	raw, err := Listen(&config.Config{}, url.URL{Scheme: "https", Host: "127.0.0.1:0"})
	check(t, err)
	l := tls.NewListener(raw, serving)
	g.addr = l.Addr().String()
	done := make(chan struct{})
	t.Cleanup(func() { l.Close(); <-done })
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(c, "hello") // makes the handshake, or fails with it
			c.Close()
		}
	}()
	return g
}

// call returns the server's certificate, or why there was no greeting.
func (g *greeter) call(client *tls.Config) (tls.ConnectionState, error) {
	g.t.Helper()
	raw, err := net.DialTimeout("tcp", g.addr, 10*time.Second)
	check(g.t, err)
	check(g.t, raw.SetDeadline(time.Now().Add(time.Minute)))
	defer raw.Close()
	c := tls.Client(raw, client)
	_, err = io.ReadFull(c, make([]byte, len("hello")))
	return c.ConnectionState(), err
}

func (g *greeter) want(what string, client *tls.Config, fault string) {
	g.t.Helper()
	_, err := g.call(client)
	if fault == "" && err != nil || fault != "" && (err == nil || !strings.Contains(err.Error(), fault)) {
		g.t.Errorf("%s: %v, want %q", what, err, fault)
	}
}

func TestClientCertificates(t *testing.T) {
	f := testcert.NewFiles(t)
	g := greet(t, f.Settings)
	good := f.CA.Issue("ann", 2*time.Hour)
	g.want("good", f.Client(good), "")
	g.want("none", f.Client(), "certificate required")
	g.want("expired", f.Client(f.CA.Issue("ann", time.Minute)), "expired certificate")
	g.want("of another authority", f.Client(f.Other.Issue("ann", 2*time.Hour)), "certificate")

	stranger := f.Client(good)
	stranger.RootCAs = f.Other.Pool()
	g.want("server of another authority", stranger, "unknown authority")

	open := f.Settings
	open.TrustedCAFile = ""
	greet(t, open).want("nobody asks", f.Client(), "")
}

func TestAllowedNames(t *testing.T) {
	f := testcert.NewFiles(t)
	ann, bob := f.CA.Issue("ann", 2*time.Hour), f.CA.Issue("bob", 2*time.Hour)
	names, hosts := f.Settings, f.Settings
	names.AllowedCNs = []string{"eve", "ann"}
	hosts.AllowedHostnames = []string{"eve.example", "ann.example"}
	for _, settings := range []config.TLS{names, hosts} {
		g := greet(t, settings)
		g.want("ann", f.Client(ann), "")
		g.want("bob", f.Client(bob), "bad certificate")
	}
}

func TestRevocation(t *testing.T) {
	f := testcert.NewFiles(t)
	ann, bob := f.CA.Issue("ann", 2*time.Hour), f.CA.Issue("bob", 2*time.Hour)
	settings := f.Settings
	settings.CRLFile = f.Path("crl")
	if _, err := LoadClientTLS(&config.Config{ClientTLS: settings}, slog.New(slog.DiscardHandler)); err == nil {
		t.Error("served without the list")
	}
	f.CA.Revoke(settings.CRLFile, bob)
	g := greet(t, settings)
	// A session that could be resumed does not help a certificate that is revoked.
	client := f.Client(ann)
	client.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	g.want("ann", client, "")
	g.want("bob", f.Client(bob), "bad certificate")
	f.CA.Revoke(settings.CRLFile, ann)
	g.want("ann, revoked", client, "bad certificate")
	g.want("bob, no longer revoked", f.Client(bob), "")
	check(t, os.WriteFile(settings.CRLFile, []byte("x"), 0o600))
	g.want("bob, with a broken list", f.Client(bob), "")
	g.want("ann, with a broken list", client, "bad certificate")
}

func TestVersions(t *testing.T) {
	f := testcert.NewFiles(t)
	client := func(low, high uint16, suites ...uint16) *tls.Config {
		c := f.Client(f.CA.Issue("ann", 2*time.Hour))
		c.MinVersion, c.MaxVersion, c.CipherSuites = low, high, suites
		return c
	}
	const fault = "protocol version"
	g := greet(t, f.Settings)
	g.want("TLS 1.1 by default", client(tls.VersionTLS11, tls.VersionTLS11), fault)
	g.want("TLS 1.2 by default", client(tls.VersionTLS12, tls.VersionTLS12), "")
	newest := f.Settings
	newest.MinVersion = tls.VersionTLS13
	g = greet(t, newest)
	g.want("TLS 1.2 below the least", client(tls.VersionTLS12, tls.VersionTLS12), fault)
	g.want("TLS 1.3", client(tls.VersionTLS13, tls.VersionTLS13), "")
	oldest := f.Settings
	oldest.MaxVersion = tls.VersionTLS12
	oldest.CipherSuites = []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384}
	g = greet(t, oldest)
	g.want("TLS 1.3 above the most", client(tls.VersionTLS13, tls.VersionTLS13), fault)
	g.want("another suite", client(0, 0, tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256), "handshake failure")
	state, err := g.call(client(0, 0))
	if err != nil || state.CipherSuite != oldest.CipherSuites[0] {
		t.Errorf("suite %s, %v", tls.CipherSuiteName(state.CipherSuite), err)
	}
}

// TestReload checks that changed files are used from the next handshake on, and
// that broken ones are not.
func TestReload(t *testing.T) {
	f := testcert.NewFiles(t)
	g := greet(t, f.Settings)
	ann, stranger := f.CA.Issue("ann", 2*time.Hour), f.Other.Issue("ann", 2*time.Hour)
	wantSerial := func(want tls.Certificate) {
		t.Helper()
		state, err := g.call(f.Client(ann))
		if err != nil || state.PeerCertificates[0].SerialNumber.Cmp(want.Leaf.SerialNumber) != 0 {
			t.Errorf("served with %v, %v, want %v", state.PeerCertificates, err, want.Leaf.SerialNumber)
		}
	}
	wantSerial(f.Server)
	next := f.CA.Issue("server", 2*time.Hour)
	testcert.WritePair(t, f.Path("server"), next)
	wantSerial(next)

	testcert.Write(t, f.Path("server.key"), []byte("broken, for now"))
	wantSerial(next)
	wantSerial(next)
	if n := strings.Count(g.log.String(), "cannot reload"); n != 1 {
		t.Errorf("%d warnings of broken files:\n%s", n, g.log)
	}
	last := f.CA.Issue("server", 2*time.Hour)
	testcert.WritePair(t, f.Path("server"), last)
	wantSerial(last)

	g.want("a stranger", f.Client(stranger), "certificate")
	both := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.CA.Cert.Raw}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.Other.Cert.Raw})...)
	testcert.Write(t, f.Path("ca.pem"), both)
	g.want("a stranger no more", f.Client(stranger), "")
}

func TestAutoTLS(t *testing.T) {
	g := greet(t, config.TLS{Auto: true, SelfSignedYears: 2})
	state, err := g.call(&tls.Config{InsecureSkipVerify: true}) //nolint:gosec // the certificate is looked at below
	check(t, err)
	cert := state.PeerCertificates[0]
	if err := cert.VerifyHostname("localhost"); err != nil {
		t.Error(err)
	}
	if err := cert.VerifyHostname("127.0.0.1"); err != nil {
		t.Error(err)
	}
	if left := time.Until(cert.NotAfter); left < 2*364*24*time.Hour || left > 2*366*24*time.Hour {
		t.Errorf("valid for %v", left)
	}
}

func TestTLSFaults(t *testing.T) {
	f := testcert.NewFiles(t)
	for name, spoil := range map[string]func(*config.TLS){
		"no key":       func(s *config.TLS) { s.KeyFile = f.Path("none") },
		"no authority": func(s *config.TLS) { s.TrustedCAFile = f.Path("none") },
		"no list":      func(s *config.TLS) { s.CRLFile = f.Path("none") },
	} {
		settings := f.Settings
		spoil(&settings)
		if _, err := LoadClientTLS(&config.Config{ClientTLS: settings}, slog.New(slog.DiscardHandler)); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
