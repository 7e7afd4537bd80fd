package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// AddressCheck says how a mesh treats a caller whose certificate does not name the address that it connects from.
type AddressCheck int

const (
	// SkipAddresses admits the caller.
	SkipAddresses AddressCheck = iota
	// WarnOfAddresses admits the caller and logs a warning.
	WarnOfAddresses
	// EnforceAddresses rejects the caller with RefusedAddress.
	EnforceAddresses
)

// Resolver is the part of net.Resolver that a mesh uses.
type Resolver interface {
	LookupAddr(ctx context.Context, addr string) ([]string, error)
	LookupHost(ctx context.Context, host string) ([]string, error)
}

const (
	// rejectionLogInterval limits the log of rejected connections. A rejected node retries several times a second.
	rejectionLogInterval = 10 * time.Second
	// addressLogInterval limits the warnings about one caller's address.
	addressLogInterval = time.Minute
	// maxThrottled bounds the callers that a throttle remembers, and so the warnings per addressLogInterval.
	maxThrottled = 256

	addressRemedy = "issue the peer a certificate that names this address, or pass --peer-skip-client-san-verification"
)

// secure completes the TLS handshake of an accepted connection, if it has one, and logs a failure.
func (m *Mesh) secure(conn net.Conn) error {
	c, ok := conn.(*tls.Conn)
	if !ok {
		return nil
	}
	err := c.Handshake() // the listener has set the deadline
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.ECONNRESET) {
		return err // a failure here is a TCP health check, or shutdown
	}
	m.logFailedTLS(conn, err)
	return err
}

// checkAddress returns the refusal of a caller whose certificate does not name its address, or nil.
func (m *Mesh) checkAddress(ctx context.Context, conn net.Conn, g *greeting) *decision {
	cert, from := certifiedCaller(conn)
	if cert == nil || m.cfg.Addresses == nil {
		return nil
	}
	who := caller{from, g.Node}
	about := func(remedy string, err error) *slog.Logger {
		return m.cfg.Log.With(slog.String("node", fmt.Sprintf("%x", g.Node)), slog.String("address", from.String()),
			slog.String("common_name", cert.Subject.CommonName), slog.String("error", err.Error()), slog.String("remedy", remedy))
	}
	switch m.cfg.Addresses() {
	case SkipAddresses:
	case WarnOfAddresses:
		if !m.warned.allow(who) {
			return nil
		}
		m.spawn(func() { // DNS must not delay a caller that is admitted anyway
			if err := m.matchAddress(ctx, cert, from); err != nil && ctx.Err() == nil {
				about(addressRemedy+"; if no node logs this warning, enforce the check with --peer-verify-client-san", err).
					Warn("admitted a peer whose certificate does not name its address")
			}
		})
	case EnforceAddresses:
		if err := m.matchAddress(ctx, cert, from); err != nil {
			if ctx.Err() == nil && m.warned.allow(who) {
				about(addressRemedy, err).Warn("rejected a peer whose certificate does not name its address")
			}
			return refuse(RefusedAddress, "its certificate does not name %s, the address that it connects from; "+
				"add that address to the certificate, or pass --peer-skip-client-san-verification to all nodes", from)
		}
	}
	return nil
}

// certifiedCaller returns the certificate and IP address of a caller. The certificate is nil if either is missing.
func certifiedCaller(conn net.Conn) (*x509.Certificate, netip.Addr) {
	c, secure := conn.(*tls.Conn)
	from, tcp := conn.RemoteAddr().(*net.TCPAddr)
	if !secure || !tcp || len(c.ConnectionState().PeerCertificates) == 0 {
		return nil, netip.Addr{}
	}
	return c.ConnectionState().PeerCertificates[0], from.AddrPort().Addr().Unmap().WithZone("")
}

// matchAddress applies etcd's rules. A certificate names an address if it lists the address, a name that resolves
// to it, or a name or wildcard that matches its reverse lookup. One without addresses and names matches any address.
func (m *Mesh) matchAddress(ctx context.Context, cert *x509.Certificate, from netip.Addr) error {
	ip := net.IP(from.AsSlice())
	if len(cert.IPAddresses)+len(cert.DNSNames) == 0 || slices.ContainsFunc(cert.IPAddresses, ip.Equal) {
		return nil
	}
	mismatch := fmt.Errorf("the certificate has the addresses %v and the names %v", cert.IPAddresses, cert.DNSNames)
	if len(cert.DNSNames) == 0 {
		return mismatch
	}
	// The lookups run concurrently, so that one that hangs does not use up the time of one that matches.
	// With the default timeout they outlast one silent name server, and end before the handshake does.
	ctx, cancel := context.WithTimeout(ctx, 2*m.cfg.Timeout)
	defer cancel()
	var lookups sync.WaitGroup
	var mu sync.Mutex
	var matched bool
	var failed error
	look := func(lookup func(context.Context, string) ([]string, error), query string, matches func(string) bool) {
		lookups.Go(func() {
			results, err := lookup(ctx, query)
			mu.Lock()
			defer mu.Unlock()
			if slices.ContainsFunc(results, matches) {
				matched = true
				cancel()
			} else if err != nil {
				failed = err
			}
		})
	}
	look(m.cfg.Resolver.LookupAddr, from.String(), func(host string) bool { return coversHost(cert.DNSNames, host) })
	for _, name := range cert.DNSNames {
		if !strings.HasPrefix(name, "*.") {
			look(m.cfg.Resolver.LookupHost, name, func(addr string) bool { return ip.Equal(net.ParseIP(addr)) })
		}
	}
	lookups.Wait()
	switch {
	case matched:
		return nil
	case failed != nil:
		return fmt.Errorf("%w (%w)", mismatch, failed)
	}
	return mismatch
}

// coversHost reports whether a name matches the result of a reverse lookup. As in etcd, a wildcard covers any number of labels.
func coversHost(names []string, host string) bool {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return slices.ContainsFunc(names, func(name string) bool {
		name = strings.ToLower(name)
		return name == host || strings.HasPrefix(name, "*.") && strings.HasSuffix(host, name[1:])
	})
}

// caller identifies the subject of a warning.
type caller struct {
	from netip.Addr
	node uint64
}

// throttle allows one event per caller and addressLogInterval.
type throttle struct {
	mu   sync.Mutex
	last map[caller]time.Time
}

func (t *throttle) allow(c caller) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.last, func(_ caller, at time.Time) bool { return time.Since(at) >= addressLogInterval })
	if _, recent := t.last[c]; recent || len(t.last) >= maxThrottled {
		return false
	}
	if t.last == nil {
		t.last = make(map[caller]time.Time)
	}
	t.last[c] = time.Now()
	return true
}
