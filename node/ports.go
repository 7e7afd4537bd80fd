package node

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/node/metrics"
	"github.com/latchkey-db/latchkey/node/ports"
)

// ErrListen is returned if a port cannot be opened, usually because another process has it.
var ErrListen = ports.ErrListen

// listeners owns open listeners until a server takes them.
type listeners struct{ open []ports.Listener }

// own returns the owner of some listeners. The shutdown closes those that no server has taken.
func (e *env) own(open []ports.Listener) *listeners {
	l := &listeners{open: open}
	e.shutdown.addCloser(closePorts, l.close)
	return l
}

// take passes the listeners to the caller, which must close them.
func (l *listeners) take() []ports.Listener {
	taken := l.open
	l.open = nil
	return taken
}

// takeFor is take for the listeners of one kind of traffic.
func (l *listeners) takeFor(traffic api.Traffic) (taken []ports.Listener) {
	for _, open := range l.take() {
		if open.Traffic == traffic {
			taken = append(taken, open)
		} else {
			l.open = append(l.open, open)
		}
	}
	return taken
}

func (l *listeners) close() error {
	var errs []error
	for _, open := range l.take() {
		errs = append(errs, open.Close())
	}
	return errors.Join(errs...)
}

// listenPeers opens the listeners for other nodes.
func (e *env) listenPeers() (*listeners, error) {
	open, err := ports.ListenPeers(e.flags)
	if err != nil {
		return nil, err
	}
	return e.own(open), nil
}

// clientListeners are the open listeners for clients.
type clientListeners struct {
	// api has the listeners of the client and HTTP URLs, and metrics those of the metrics URLs.
	api, metrics *listeners
	// addrs has the addresses of both, in that order.
	addrs []net.Addr
	// secure says that a listener needs TLS.
	secure bool
	// probes caches the result of serveProbes.
	probes *ports.Probes
}

// listenClients opens the listeners of the flags, unless the caller of Start has given some.
func (e *env) listenClients(given *listeners) (*clientListeners, error) {
	all := given
	if len(given.open) == 0 {
		open, err := ports.ListenClients(e.flags)
		if err != nil {
			return nil, err
		}
		all = e.own(open)
	}
	var addrs []net.Addr
	for _, l := range all.open {
		addrs = append(addrs, l.Addr())
	}
	secure := slices.ContainsFunc(all.open, func(l ports.Listener) bool { return l.Secure })
	forMetrics := e.own(all.takeFor(api.MetricsTraffic))
	return &clientListeners{api: all, metrics: forMetrics, addrs: addrs, secure: secure}, nil
}

// serveProbes starts serving metrics and health, unless a wait for a repair or a join has started that.
func (e *env) serveProbes(c *clientListeners, secure *tls.Config) (*ports.Probes, error) {
	if c.probes != nil {
		return c.probes, nil
	}
	probes, err := ports.ServeProbes(ports.ProbesConfig{
		Listeners: c.metrics.open, TLS: secure, Metrics: e.metrics.Registry, Fail: e.fail, Log: e.log,
		Browsers: api.NewBrowserNames(e.flags.AdvertiseClientURLs, e.flags.HostWhitelist, e.flags.CORS),
	})
	if err != nil {
		return nil, err
	}
	c.metrics.take() // the probes close them
	c.probes = probes
	e.shutdown.add(closePorts, func() { immediately(probes.Close) })
	return probes, nil
}

// immediately calls a graceful stop without time for the requests in flight.
func immediately(stop func(context.Context)) {
	expired, cancel := context.WithTimeout(context.Background(), 0)
	defer cancel()
	stop(expired)
}

// clientPorts are the ports for clients, with their certificates loaded and their probes running.
type clientPorts struct {
	listeners *listeners
	addrs     []net.Addr
	// tls configures the secure listeners. It is nil if there are none.
	tls     *tls.Config
	probes  *ports.Probes
	waiting *metrics.Waiting
	// fail is called if a listener fails.
	fail func(error)

	// serving says that a server has taken the listeners.
	serving bool
	// accepting has a goroutine for each listener, which ends when the server stops.
	accepting sync.WaitGroup
}

// openClientPorts serves the probes. The other ports wait for the API.
func (e *env) openClientPorts(c *clientListeners, secure *tls.Config) (*clientPorts, error) {
	probes, err := e.serveProbes(c, secure)
	if err != nil {
		return nil, err
	}
	return &clientPorts{listeners: c.api, addrs: c.addrs, tls: secure, probes: probes, waiting: &e.metrics.Waiting, fail: e.fail}, nil
}

// serve passes all ports to a server, unless it has them already.
func (p *clientPorts) serve(server *api.Server) error {
	if p.serving {
		return nil
	}
	if err := p.probes.Become(server); err != nil {
		return err
	}
	p.serving = true
	p.waiting.Set(metrics.NotWaiting)
	for _, l := range p.listeners.take() {
		p.accepting.Go(func() {
			if err := p.accept(server, l); !errors.Is(err, api.ErrServerStopped) {
				p.fail(err)
			}
		})
	}
	return nil
}

func (p *clientPorts) accept(server *api.Server, l ports.Listener) error {
	if l.Secure {
		return server.ServeTLS(l, l.Traffic, p.tls)
	}
	return server.Serve(l, l.Traffic)
}
