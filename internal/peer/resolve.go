package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"sync"
	"time"
)

const (
	// lookupTimeout bounds a DNS lookup. By default a resolver waits five seconds for each of up to three servers.
	lookupTimeout = 20 * time.Second
	// nextAddressDelay is how long an address is dialed alone before the next one is dialed too, as in net.Dialer.
	nextAddressDelay = 300 * time.Millisecond
)

// endpoint is a resolved peer URL.
type endpoint struct {
	url     *url.URL
	network string
	// addresses is not empty.
	addresses []string
}

// lookup is one DNS lookup. Its results are valid after done is closed.
type lookup struct {
	done chan struct{}
	ips  []string
	err  error
}

// names holds the state of DNS lookups by host name.
type names struct {
	mu sync.Mutex
	// running holds the lookups in flight, and cached the results of the last successful ones; protected by mu.
	running map[string]*lookup
	cached  map[string][]string
}

// resolve returns the addresses of a peer URL.
func (m *Mesh) resolve(ctx context.Context, address string, uncached bool) (endpoint, error) {
	if m.cfg.Redirect != nil {
		address = m.cfg.Redirect(address)
	}
	u, err := url.Parse(address)
	if err != nil {
		return endpoint{}, fmt.Errorf("parse peer URL: %w", err)
	}
	if u.Scheme == "unix" || u.Scheme == "unixs" {
		return endpoint{u, "unix", []string{u.Host + u.Path}}, nil
	}
	if ip, _ := netip.ParseAddr(u.Hostname()); ip.IsValid() || u.Hostname() == "" {
		return endpoint{u, "tcp", []string{u.Host}}, nil
	}
	ips, err := m.lookUp(ctx, u.Hostname(), uncached)
	e := endpoint{url: u, network: "tcp"}
	for _, ip := range ips {
		e.addresses = append(e.addresses, net.JoinHostPort(ip, u.Port()))
	}
	return e, err
}

// lookUp returns a host's IP addresses. If DNS is slow or down, it returns the previous result unless uncached is
// set. A stale address is safe, because the handshake identifies the node.
func (m *Mesh) lookUp(ctx context.Context, host string, uncached bool) ([]string, error) {
	l, cached := m.startLookup(host)
	var slow <-chan time.Time
	if len(cached) > 0 && !uncached {
		slow = time.After(m.cfg.slowLookup())
	}
	select {
	case <-l.done:
		if l.err != nil && slow != nil && !notFound(l.err) {
			return cached, nil
		}
		return l.ips, l.err
	case <-slow:
		return cached, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("look up %s: %w", host, context.Cause(ctx))
	case <-m.life.Context().Done():
		return nil, errClosed
	}
}

// startLookup returns a host's lookup in flight and its cached addresses. The lookup outlives its callers, so that a
// late response still updates the cache.
func (m *Mesh) startLookup(host string) (l *lookup, cached []string) {
	n := &m.names
	n.mu.Lock()
	defer n.mu.Unlock()
	l = n.running[host]
	if l != nil {
		return l, n.cached[host]
	}
	l = &lookup{done: make(chan struct{})}
	n.running[host] = l
	m.spawn(func() {
		defer close(l.done)
		ctx, cancel := context.WithTimeout(m.life.Context(), lookupTimeout)
		defer cancel()
		l.ips, l.err = m.cfg.Resolver.LookupHost(ctx, host)
		if l.err == nil && len(l.ips) == 0 {
			l.err = errUnknown
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.running, host)
		if l.err == nil || notFound(l.err) {
			n.cached[host] = l.ips
		}
	})
	return l, n.cached[host]
}

// notFound reports whether DNS has responded that a name does not exist.
func notFound(err error) bool {
	var dns *net.DNSError
	return errors.As(err, &dns) && dns.IsNotFound
}

// dialAny returns a connection to one of the addresses, or the error of the first. Earlier addresses get a head start.
func (m *Mesh) dialAny(ctx context.Context, network string, addresses []string) (net.Conn, error) {
	d := net.Dialer{Timeout: m.cfg.dialing(), KeepAlive: m.cfg.Timeout}
	if len(addresses) == 1 {
		return d.DialContext(ctx, network, addresses[0])
	}
	ctx, connected := context.WithCancel(ctx)
	defer connected()
	headStart, endHeadStart := context.WithTimeout(ctx, nextAddressDelay)
	others := make(chan net.Conn)
	go func() {
		<-headStart.Done()
		conn, err := m.dialAny(ctx, network, addresses[1:])
		if err == nil {
			connected()
		}
		others <- conn
	}()
	conn, err := d.DialContext(ctx, network, addresses[0])
	if err == nil {
		connected()
	}
	endHeadStart()
	if other := <-others; other != nil {
		if err != nil {
			return other, nil
		}
		_ = other.Close()
	}
	return conn, err
}
