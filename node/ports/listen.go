package ports

import (
	"errors"
	"fmt"
	"net"
	"net/url"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/runtime"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/node/config"
)

// ErrListen is returned when a port can't be opened, mostly because another
// process has it.
var ErrListen = errors.New("cannot listen")

// reservedFiles is how many of the files that the process may open are kept for the
// state and the logs.
const reservedFiles = 1200

// Listener is an open port. It does no TLS handshakes itself.
type Listener struct {
	net.Listener

	// Traffic is the kind of requests that a listener for clients serves.
	Traffic api.Traffic
	// Secure says that its connections use TLS.
	Secure bool
}

// Plain returns listeners without TLS.
func Plain(all []net.Listener) []Listener {
	var listeners []Listener
	for _, l := range all {
		listeners = append(listeners, Listener{Listener: l})
	}
	return listeners
}

// ListenClients opens the listeners of the client URLs, the HTTP URLs and the metrics URLs, in that order.
// If there are HTTP URLs, the client URLs serve only gRPC.
func ListenClients(c *config.Config) ([]Listener, error) {
	clients := api.AllTraffic
	if len(c.ListenHTTPURLs) > 0 {
		clients = api.GRPCTraffic
	}
	var listeners []Listener
	for _, group := range []struct {
		urls    types.URLs
		traffic api.Traffic
	}{
		{c.ListenClientURLs, clients},
		{c.ListenHTTPURLs, api.HTTPTraffic},
		{c.ListenMetricsURLs, api.MetricsTraffic},
	} {
		for _, u := range group.urls {
			// The other listeners must keep accepting, so that the budget for connections can make room or refuse.
			most := 0
			if group.traffic == api.MetricsTraffic {
				most = maxConns()
			}
			l, err := listen(c, u, most)
			if err != nil {
				for _, open := range listeners {
					_ = open.Close()
				}
				return nil, fmt.Errorf("%w on %s: %w", ErrListen, u.String(), err)
			}
			l.Traffic = group.traffic
			listeners = append(listeners, l)
		}
	}
	return listeners, nil
}

// Listen opens the listener of one URL.
func Listen(c *config.Config, u url.URL) (Listener, error) { return listen(c, u, 0) }

// listen is Listen with a limit on the open connections, or 0 for none.
func listen(c *config.Config, u url.URL, most int) (Listener, error) {
	addr := u.Host
	if IsSocket(u) {
		addr = u.Host + u.Path
	}
	l, err := transport.NewListenerWithOpts(addr, u.Scheme, transport.WithSkipTLSInfoCheck(true),
		transport.WithSocketOpts(&transport.SocketOpts{ReusePort: c.ReusePort, ReuseAddress: c.ReuseAddress}))
	if err != nil {
		return Listener{}, err
	}
	if most > 0 {
		l = transport.LimitListener(l, most)
	}
	if isSecure(u) {
		l = closables{l}
	}
	return Listener{Listener: l, Secure: isSecure(u)}, nil
}

// IsSocket reports whether a URL names a Unix socket.
func IsSocket(u url.URL) bool { return u.Scheme == "unix" || u.Scheme == "unixs" }

func isSecure(u url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }

// maxConns returns the connection limit of a metrics listener, or 0 for none. It leaves reservedFiles of the
// descriptor limit free, or half of a low limit.
func maxConns() int {
	files, err := runtime.FDLimit()
	if err != nil || files > 1<<30 {
		return 0
	}
	return int(max(files-min(files, reservedFiles), files/2, 1))
}

// ListenPeers opens the listeners for other nodes.
func ListenPeers(c *config.Config) ([]Listener, error) {
	var listeners []Listener
	for _, u := range c.ListenPeerURLs {
		l, err := Listen(c, u)
		if err != nil {
			for _, open := range listeners {
				_ = open.Close()
			}
			return nil, fmt.Errorf("%w for peers on %s (--listen-peer-urls): %w", ErrListen, u.String(), err)
		}
		listeners = append(listeners, l)
	}
	return listeners, nil
}
