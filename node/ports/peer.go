package ports

import (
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
	// Dialing is peer.Config.TLS.
	Dialing func() (*tls.Config, error)
	// Expires is as for ClientTLS. It is nil, like certs and serving, if no peer listener uses TLS.
	Expires func() time.Time
	certs   *certificates
	serving *tls.Config
}

// LoadPeerTLS loads the peer certificates. With --peer-auto-tls, it creates them in the data directory.
func LoadPeerTLS(c *config.Config, log *slog.Logger) (PeerTLS, error) {
	t := &c.PeerTLS
	info, err := tlsInfo(t, filepath.Join(c.DataDir, "fixtures", "peer"), hostsOf(c.ListenPeerURLs), log)
	if err == nil && t.CRLFile != "" {
		err = checkRevocations(t.CRLFile)
	}
	if err != nil {
		return PeerTLS{}, err
	}
	// No authority has signed a self-signed certificate.
	info.InsecureSkipVerify = t.SelfSigned()
	if !servesPeerTLS(c) { // the files are needed only if another member has an https URL
		return PeerTLS{Dialing: func() (*tls.Config, error) { return dialingConfig(info) }}, nil
	}
	certs := newCertificates(info, log)
	serving, err := certs.serving()
	if err != nil {
		return PeerTLS{}, fmt.Errorf("load peer certificates: %w", err)
	}
	dialing := func() (*tls.Config, error) { return certs.newest().dialing.Clone(), nil }
	return PeerTLS{Dialing: dialing, Expires: certs.expires, certs: certs, serving: serving}, nil
}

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
