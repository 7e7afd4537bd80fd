package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// fakeDNS maps names and addresses to their records. Any other lookup hangs.
type fakeDNS map[string][]string

func (d fakeDNS) LookupAddr(ctx context.Context, addr string) ([]string, error) {
	return d.LookupHost(ctx, addr)
}

func (d fakeDNS) LookupHost(ctx context.Context, host string) ([]string, error) {
	if records, ok := d[host]; ok {
		return records, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

// naming returns a certificate template for IP addresses and DNS names.
func naming(sans ...string) *x509.Certificate {
	cert := &x509.Certificate{SerialNumber: big.NewInt(1)}
	for _, san := range sans {
		if ip := net.ParseIP(san); ip != nil {
			cert.IPAddresses = append(cert.IPAddresses, ip)
		} else {
			cert.DNSNames = append(cert.DNSNames, san)
		}
	}
	return cert
}

func TestAddressRules(t *testing.T) {
	dns := fakeDNS{"a.test": {"192.0.2.1"}, "192.0.2.2": {"Pod.b.svc.test."}, "192.0.2.3": {"notsvc.test."}}
	for _, test := range []struct {
		from, sans string
		want       bool
	}{
		{"192.0.2.1", "", true},
		{"192.0.2.1", "192.0.2.9 192.0.2.1", true},
		{"2001:db8::1", "2001:db8:0::1", true},
		{"192.0.2.1", "192.0.2.9", false},
		{"192.0.2.1", "192.0.2.9 hangs.test a.test", true},
		{"192.0.2.1", "hangs.test", false},
		{"192.0.2.1", "*.test", false},
		{"192.0.2.2", "a.test", false},
		{"192.0.2.2", "pod.b.svc.test", true},
		{"192.0.2.2", "*.svc.test", true},
		{"192.0.2.3", "*.svc.test", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := New(Config{Resolver: dns, Timeout: time.Second})
			defer m.Close()
			err := m.matchAddress(t.Context(), naming(strings.Fields(test.sans)...), netip.MustParseAddr(test.from))
			if (err == nil) != test.want {
				t.Errorf("%s with %q: %v", test.from, test.sans, err)
			}
		})
	}
}

func TestAddressWarningsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limit throttle
		if !limit.allow(caller{node: 1}) || limit.allow(caller{node: 1}) || !limit.allow(caller{node: 2}) {
			t.Error("want one warning for each caller")
		}
		<-time.After(addressLogInterval)
		if !limit.allow(caller{node: 1}) {
			t.Error("the warning does not repeat")
		}
	})
}

// logLines passes each log record to a test.
type logLines chan string

func (l logLines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

// failingOnce is a listener whose first Accept fails.
type failingOnce struct {
	net.Listener

	failed atomic.Bool
}

func (l *failingOnce) Accept() (net.Conn, error) {
	if !l.failed.Swap(true) {
		return nil, syscall.EMFILE
	}
	return l.Listener.Accept()
}

// tlsNode is node 1, which serves TLS after one accept error.
type tlsNode struct {
	t    *testing.T
	addr string
	log  logLines
}

func startTLSNode(t *testing.T, check AddressCheck, dns fakeDNS, timeout time.Duration) *tlsNode {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n := &tlsNode{t: t, addr: l.Addr().String(), log: make(logLines, 100)}
	m := New(Config{
		Secret: []byte("secret"), Node: 1, Timeout: timeout, Resolver: dns, Log: slog.New(slog.NewTextHandler(n.log, nil)),
		ClusterID: func() uint64 { return 7 }, Admit: func(Hello) error { return nil }, Addresses: func() AddressCheck { return check },
	})
	t.Cleanup(m.Close)
	secure := func(l net.Listener) (net.Listener, error) { return tls.NewListener(l, n.tlsConfig()), nil }
	if err := m.Serve(&failingOnce{Listener: l}, secure); err != nil {
		t.Fatal(err)
	}
	<-n.log // the accept error
	return n
}

func (n *tlsNode) tlsConfig(sans ...string) *tls.Config {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	der, err := x509.CreateCertificate(nil, naming(sans...), naming(), key.Public(), key)
	if err != nil {
		n.t.Error(err)
	}
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		ClientAuth:   tls.RequireAnyClientCert, InsecureSkipVerify: true, //nolint:gosec // only the names are tested
	}
}

// caller returns the configuration of node 2 with a certificate for sans.
func (n *tlsNode) caller(sans ...string) Config {
	return Config{
		Secret: []byte("secret"), Node: 2, Timeout: testTimeout, Log: slog.New(slog.DiscardHandler),
		TLS: func(conn net.Conn, _ string) (*tls.Conn, error) { return tls.Client(conn, n.tlsConfig(sans...)), nil },
	}
}

func (n *tlsNode) greet(sans ...string) error {
	_, err := Greet(n.t.Context(), n.caller(sans...), []string{"https://" + n.addr}, 1)
	return err
}

func (n *tlsNode) wantLog(texts ...string) {
	n.t.Helper()
	select {
	case line := <-n.log:
		for _, text := range texts {
			if !strings.Contains(line, text) {
				n.t.Errorf("the log lacks %q: %s", text, line)
			}
		}
	case <-time.After(testTimeout):
		n.t.Errorf("nothing was logged, want %q", texts)
	}
}

func TestEnforcedAddresses(t *testing.T) {
	n := startTLSNode(t, EnforceAddresses, nil, time.Hour)
	urls := []string{"https://" + n.addr}
	_, _, joinErr := Join(t.Context(), n.caller("192.0.2.1"), urls, Joining{})
	for _, err := range []error{joinErr, n.greet("192.0.2.1")} {
		var refused *RefusedError
		if !errors.As(err, &refused) || refused.Kind != RefusedAddress || !refused.Proved {
			t.Errorf("a caller from another address: %v", err)
		}
		n.wantLog("rejected a peer", "127.0.0.1", "--peer-skip-client-san-verification")
	}
	if found, err := Probe(t.Context(), n.caller("192.0.2.1"), urls, NoCluster); err != nil || !found.OtherCluster {
		t.Errorf("a probe from another address found %+v, %v", found, err)
	}
	// The lookups for this caller hang until the test ends.
	hanging := make(chan error)
	go func() { hanging <- n.greet("hangs.test") }()
	t.Cleanup(func() { <-hanging })
	if err := n.greet("127.0.0.1"); err != nil {
		t.Error(err)
	}
}

func TestUnenforcedAddresses(t *testing.T) {
	warning, hanging := startTLSNode(t, WarnOfAddresses, nil, time.Hour), startTLSNode(t, WarnOfAddresses, nil, time.Hour)
	skipping := startTLSNode(t, SkipAddresses, nil, time.Hour)
	if err := errors.Join(warning.greet("192.0.2.1"), hanging.greet("hangs.test"), skipping.greet("192.0.2.1")); err != nil {
		t.Fatal(err)
	}
	warning.wantLog("admitted a peer", "node=2", "address=127.0.0.1", "--peer-verify-client-san")
	if len(skipping.log) > 0 {
		t.Error(<-skipping.log)
	}
}

func TestSilentCallerIsDroppedAfterTLS(t *testing.T) {
	n := startTLSNode(t, SkipAddresses, nil, 50*time.Millisecond)
	raw, err := net.Dial("tcp", n.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	_ = raw.SetDeadline(time.Now().Add(testTimeout))
	var timeout net.Error
	if _, err := io.ReadAll(tls.Client(raw, n.tlsConfig())); errors.As(err, &timeout) && timeout.Timeout() {
		t.Error("the connection stays open")
	}
}
