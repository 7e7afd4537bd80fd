package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/precondition"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// ErrListen is returned if a port cannot be opened, usually because another process has it.
var ErrListen = ports.ErrListen

// openTLS loads the certificates for clients if a listener needs them.
func (n *Node) openTLS(o *Options) error {
	if !slices.ContainsFunc(n.listeners, func(l ports.Listener) bool { return l.Secure }) {
		return nil
	}
	secure, err := ports.LoadClientTLS(o.Config, o.Log)
	if err != nil {
		return err
	}
	n.tls = secure.Serving
	n.life.Go(secure.Watch)
	n.watchReloads(vitals.ClientTLS, secure.ReloadError)
	n.metrics.ClientExpiry.Follow(secure.Expires)
	return nil
}

// openPeerTLS loads the peer certificates.
func (n *Node) openPeerTLS(o *Options) (ports.PeerTLS, error) {
	secure, err := ports.LoadPeerTLS(o.Config, o.Log)
	if err != nil {
		return secure, err
	}
	n.life.Go(secure.Watch)
	if secure.Expires != nil {
		n.watchReloads(vitals.PeerTLS, secure.ReloadError)
		n.metrics.PeerExpiry.Follow(secure.Expires)
	}
	return secure, nil
}

// reloadInterval is the time between two tests of a port's TLS files.
const reloadInterval = 2 * time.Second

// watchReloads fails the cluster check while a port's TLS files are unusable. A revocation would then have no effect,
// and the node could not restart.
func (n *Node) watchReloads(port vitals.Precondition, reloadError func() error) {
	n.life.Go(func(ctx context.Context) {
		n.preconditions.Watch(ctx, n.log, reloadInterval, func(context.Context) precondition.Results {
			return precondition.Results{port: reloadError()}
		})
	})
}

// openProbes starts serving metrics and health, unless they are served already.
func (n *Node) openProbes(o *Options) (err error) {
	if n.probes == nil {
		n.probes, err = ports.ServeProbes(ports.ProbesConfig{
			Listeners: n.listeners, TLS: n.tls, Metrics: n.metrics.Registry, Fail: n.fail, Log: n.log,
			Browsers: api.NewBrowserNames(o.Config.AdvertiseClientURLs, o.Config.HostWhitelist, o.Config.CORS),
		})
	}
	return err
}

// openPortsEarly is startup.Config.OpenPorts.
func (n *Node) openPortsEarly(o *Options) (ports.PeerTLS, error) {
	if err := n.openTLS(o); err != nil {
		return ports.PeerTLS{}, err
	}
	secure, err := n.openPeerTLS(o)
	probesErr := n.openProbes(o)
	return secure, cmp.Or(err, probesErr)
}
