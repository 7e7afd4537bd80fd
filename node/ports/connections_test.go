package ports

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testcert"
)

// port has open connections, and polls its files in fake time.
type port struct {
	*testcert.Files

	t       *testing.T
	secure  PeerTLS
	watcher watcher
	now     time.Time
	// ends has the port's end of each connection, by name.
	ends map[string]*closable
}

// newPort returns a port that trusts both CAs, and has revoked nothing.
func newPort(t *testing.T) *port {
	t.Helper()
	p := &port{Files: testcert.NewFiles(t), t: t, now: time.Now(), ends: make(map[string]*closable)}
	p.Settings.CRLFile = p.Path("crl")
	p.CA.Revoke(p.Settings.CRLFile)
	p.trust(pemOf(p.CA) + pemOf(p.Other))
	p.secure = peerTLSOf(t, p.Settings)
	p.watcher.certs = p.secure.certs
	return p
}

func (p *port) trust(bundle string) { testcert.Write(p.t, p.Settings.TrustedCAFile, []byte(bundle)) }

// connect opens two connections, one in each direction, with the holder of a certificate.
func (p *port) connect(name string, cert tls.Certificate) {
	p.t.Helper()
	other := p.Client(cert)
	other.SessionTicketsDisabled = true
	near, far := net.Pipe()
	p.handshake(name+" accepted", tls.Server(&closable{Conn: near}, p.secure.serving), tls.Client(far, other))
	near, far = net.Pipe()
	dialed, err := p.secure.Dialing(near, "127.0.0.1")
	check(p.t, err)
	p.handshake(name+" dialed", dialed, tls.Server(far, other))
}

func (p *port) handshake(name string, near, far *tls.Conn) {
	p.t.Helper()
	done := make(chan error, 1)
	go func() { done <- far.Handshake() }()
	check(p.t, near.Handshake())
	check(p.t, <-done)
	end, err := closableOf(near.NetConn())
	check(p.t, err)
	p.ends[name] = end
}

// pass polls for a time, and then checks that exactly the connections with these holders are closed.
func (p *port) pass(d time.Duration, holders ...string) {
	p.t.Helper()
	for range d / pollInterval {
		p.now = p.now.Add(pollInterval)
		p.watcher.poll(p.now)
	}
	var got, want []string
	for name, end := range p.ends {
		if end.SetDeadline(time.Time{}) != nil {
			got = append(got, name)
		}
	}
	for _, name := range holders {
		want = append(want, name+" accepted", name+" dialed")
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		p.t.Fatalf("closed %q, want %q", got, want)
	}
	if open := len(p.secure.certs.open.snapshot()); open != len(p.ends)-len(want) {
		p.t.Fatalf("%d of %d connections are tracked after %d were closed", open, len(p.ends), len(want))
	}
}

func TestRevocationClosesConnections(t *testing.T) {
	p := newPort(t)
	ann := p.CA.Issue("ann", 2*time.Hour)
	p.connect("ann", ann)
	p.connect("bob", p.CA.Issue("bob", 2*time.Hour))
	p.pass(time.Minute)
	// Other broken files do not delay it.
	p.trust("")
	testcert.Write(t, p.Settings.KeyFile, nil)
	p.CA.Revoke(p.Settings.CRLFile, ann)
	p.pass(pollInterval, "ann")
	p.pass(time.Minute, "ann")
}

func TestRevocationDuringAHandshake(t *testing.T) {
	p := newPort(t)
	ann := p.CA.Issue("ann", 2*time.Hour)
	p.connect("bob", p.CA.Issue("bob", 2*time.Hour))
	near, far := net.Pipe()
	dialed, err := p.secure.Dialing(near, "127.0.0.1")
	check(t, err)
	p.CA.Revoke(p.Settings.CRLFile, ann)
	p.pass(time.Minute)
	p.handshake("ann", dialed, tls.Server(far, &tls.Config{Certificates: []tls.Certificate{ann}, SessionTicketsDisabled: true}))
	p.watcher.poll(p.now)
	if near.SetDeadline(time.Time{}) == nil {
		t.Error("the connection is open")
	}
}

// The steps of docs/operate/security.md.
func TestRotationClosesOnlyConnectionsOfTheRemovedAuthority(t *testing.T) {
	p := newPort(t)
	p.trust(pemOf(p.CA))
	p.connect("old", p.CA.Issue("old", 2*time.Hour))
	p.trust(pemOf(p.CA) + pemOf(p.Other))
	p.pass(time.Minute)
	p.connect("new", p.Other.Issue("new", 2*time.Hour))
	testcert.WritePair(t, p.Path("server"), p.Other.Issue("server", 2*time.Hour))
	p.pass(time.Minute)
	p.trust(pemOf(p.Other))
	p.pass(settleTime)
	p.pass(pollInterval, "old")
	p.pass(time.Minute, "old")
}

func TestUnfinishedFilesCloseNothing(t *testing.T) {
	p := newPort(t)
	ann := p.CA.Issue("ann", 2*time.Hour)
	p.connect("ann", ann)
	first, second := pemOf(p.Other), pemOf(p.CA)
	for _, n := range []int{0, 5, 100, len(first) - 2} {
		p.trust(first[:n])
		p.pass(2 * settleTime)
	}
	p.trust(first) // it looks complete, so the writer must continue in time
	p.pass(settleTime)
	for _, n := range []int{1, len("-----BEGIN"), len("-----BEGIN C"), 100, len(second) - 2, len(second)} {
		p.trust(first + second[:n])
		p.pass(2 * settleTime)
	}
	p.CA.Revoke(p.Path("next"), ann)
	list := readString(t, p.Path("next"))
	for _, n := range []int{0, 1, len(list) / 2, len(list) - 1} {
		testcert.Write(t, p.Settings.CRLFile, []byte(list[:n]))
		p.pass(pollInterval)
	}
	check(t, os.Remove(p.Settings.CRLFile))
	check(t, os.Remove(p.Settings.TrustedCAFile))
	p.pass(2 * settleTime)
}

func TestAuthorityThatStillVouchesKeepsConnections(t *testing.T) {
	p := newPort(t)
	p.connect("ann", p.CA.Issue("ann", 2*time.Hour))
	p.trust(pemOf(p.CA.ExpiringIn(9, p.CA)))
	p.pass(time.Minute)

	p = newPort(t)
	p.trust(pemOf(p.CA))
	crossSigned := p.CA.Issue("bob", 2*time.Hour)
	crossSigned.Certificate = append(crossSigned.Certificate, p.CA.ExpiringIn(9, p.Other).Cert.Raw)
	p.connect("bob", crossSigned)
	p.trust(pemOf(p.Other))
	p.pass(time.Minute)
}

func TestChangedAuthoritiesDoNotEnforceExpiry(t *testing.T) {
	f := testcert.NewFiles(t)
	trusted, err := readAuthorities(f.Settings.TrustedCAFile)
	check(t, err)
	expired := f.CA.Issue("ann", time.Minute).Leaf
	check(t, trusted.check([]*x509.Certificate{expired}, [][]*x509.Certificate{{expired, f.CA.Cert}}))
}
