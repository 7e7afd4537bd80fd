package ports

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"math"
	"net"
	"path/filepath"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/config"
)

// PeerTLS holds the TLS configurations of peer connections.
type PeerTLS struct {
	// Expires is as for ClientTLS. It is nil, like serving, if no peer listener uses TLS.
	Expires func() time.Time
	certs   *certificates
	serving *tls.Config
}

// LoadPeerTLS loads the peer certificates. With --peer-auto-tls, it creates them in the data directory.
func LoadPeerTLS(c *config.Config, log *slog.Logger) (PeerTLS, error) {
	certs, err := newCertificates(&c.PeerTLS, filepath.Join(c.DataDir, "fixtures", "peer"), hostsOf(c.ListenPeerURLs), log)
	if err != nil {
		return PeerTLS{}, err
	}
	if _, err := certs.revoked.usable(); err != nil {
		return PeerTLS{}, err
	}
	if !servesPeerTLS(c) { // the other files are needed only if another member has an https URL
		return PeerTLS{certs: certs}, nil
	}
	serving, err := certs.serving()
	if err != nil {
		return PeerTLS{}, fmt.Errorf("load peer certificates: %w", err)
	}
	return PeerTLS{Expires: certs.expires, certs: certs, serving: serving}, nil
}

// Dialing is peer.Config.TLS.
func (t PeerTLS) Dialing(raw net.Conn, host string) (*tls.Conn, error) {
	l, err := t.certs.newest()
	if err != nil {
		return nil, err
	}
	conn := &closable{Conn: raw}
	cfg := t.certs.handshake(conn, l)
	cfg.ServerName, cfg.RootCAs = host, l.trusted.pool
	cfg.InsecureSkipVerify = t.certs.settings.SelfSigned() // no authority has signed such a certificate
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return l.shown, nil }
	return tls.Client(conn, cfg), nil
}

// ReloadError is as for ClientTLS.
func (t PeerTLS) ReloadError() error { return t.certs.reloadError() }

// Watch is as for ClientTLS. It covers the accepted and the dialed connections.
func (t PeerTLS) Watch(ctx context.Context) { t.certs.watch(ctx) }

func servesPeerTLS(c *config.Config) bool { return slices.ContainsFunc(c.ListenPeerURLs, isSecure) }

// Serve hands the peer listeners to a mesh. It does not use etcd's TLS listener, which clears the
// mesh's handshake deadline and stops for good after one accept error.
func (t PeerTLS) Serve(mesh *peer.Mesh, listeners []Listener) error {
	for _, l := range listeners {
		var secure func(net.Listener) (net.Listener, error)
		if l.Secure {
			secure = func(l net.Listener) (net.Listener, error) { return tls.NewListener(l, t.serving), nil }
		}
		if err := mesh.Serve(l, secure); err != nil {
			return fmt.Errorf("serve peers: %w", err)
		}
	}
	return nil
}

// AddressCheck returns how to treat a peer whose certificate does not name its address. byDefault is
// datadir.Identity.ChecksAddresses.
func AddressCheck(t *config.TLS, byDefault bool) peer.AddressCheck {
	switch {
	case t.AnyAddress:
		return peer.SkipAddresses
	case t.VerifyAddress || byDefault:
		return peer.EnforceAddresses
	}
	return peer.WarnOfAddresses
}

// WarnOfUncheckedAddresses warns if peers present certificates, and the operator has not decided on the address check.
func WarnOfUncheckedAddresses(c *config.Config, byDefault bool, log *slog.Logger) {
	t := &c.PeerTLS
	certified := servesPeerTLS(c) && (t.TrustedCAFile != "" || t.ClientCertAuth)
	if certified && AddressCheck(t, byDefault) == peer.WarnOfAddresses {
		log.Warn("this cluster was created by an earlier release, so peers may connect from addresses that their certificates do not name; " +
			"pass --peer-verify-client-san to reject them, or --peer-skip-client-san-verification to allow them (see docs/operate/security.md)")
	}
}

// MaxPeerFrame bounds a message between nodes: a batch of Raft entries, or a forwarded request.
func MaxPeerFrame(c *config.Config) int {
	return int(min(128<<20+4*int64(c.MaxRequestBytes), math.MaxInt32))
}
