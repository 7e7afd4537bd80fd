package node

import (
	"context"
	"crypto/tls"
	"time"

	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/precondition"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// loadClientTLS loads the certificates for clients. It returns nil if no listener needs them.
func (e *env) loadClientTLS(c *clientListeners) (*tls.Config, error) {
	if !c.secure {
		return nil, nil
	}
	secure, err := ports.LoadClientTLS(e.flags, e.log)
	if err != nil {
		return nil, err
	}
	e.life.Go(secure.Watch)
	e.watchReloads(vitals.ClientTLS, secure.ReloadError)
	e.metrics.ClientExpiry.Follow(secure.Expires)
	return secure.Serving, nil
}

// loadPeerTLS loads the peer certificates.
func (e *env) loadPeerTLS() (ports.PeerTLS, error) {
	secure, err := ports.LoadPeerTLS(e.flags, e.log)
	if err != nil {
		return secure, err
	}
	e.life.Go(secure.Watch)
	if secure.Expires != nil {
		e.watchReloads(vitals.PeerTLS, secure.ReloadError)
		e.metrics.PeerExpiry.Follow(secure.Expires)
	}
	return secure, nil
}

// reloadInterval is the time between two tests of a port's TLS files.
const reloadInterval = 2 * time.Second

// watchReloads fails the cluster check while a port's TLS files are unusable. A revocation would then have no effect,
// and the node could not restart.
func (e *env) watchReloads(port vitals.Precondition, reloadError func() error) {
	e.watchPrecondition(reloadInterval, func(context.Context) precondition.Results {
		return precondition.Results{port: reloadError()}
	})
}
