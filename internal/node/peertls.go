package node

import (
	"crypto/tls"
	"fmt"
	"net"
	"path/filepath"
	"slices"

	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/peer"
)

// peerTLS holds the TLS configurations of peer connections.
type peerTLS struct {
	// certs and serving are nil if no peer listener uses TLS.
	certs   *certificates
	serving *tls.Config
	// dialing is peer.Config.TLS.
	dialing func() (*tls.Config, error)
}

// openPeerTLS loads the peer certificates.
func (n *Node) openPeerTLS(o *Options) (peerTLS, error) {
	t := &o.Config.PeerTLS
	var hosts []string
	for _, u := range o.Config.ListenPeerURLs {
		hosts = append(hosts, u.Host)
	}
	info, err := tlsInfo(t, filepath.Join(o.Config.DataDir, "fixtures", "peer"), hosts, o.Log)
	if err == nil && t.CRLFile != "" {
		err = checkRevocations(t.CRLFile)
	}
	if err != nil {
		return peerTLS{}, err
	}
	// Certificates that nodes make for themselves are signed by nobody.
	info.InsecureSkipVerify = t.SelfSigned()
	if !n.servesPeerTLS() { // the files are needed only if another member has an https URL
		return peerTLS{dialing: func() (*tls.Config, error) { return dialingConfig(info) }}, nil
	}
	certs := newCertificates(info, o.Log)
	serving, err := certs.serving()
	if err != nil {
		return peerTLS{}, fmt.Errorf("load peer certificates: %w", err)
	}
	n.metrics.PeerExpiry.Follow(certs.expires)
	return peerTLS{certs: certs, serving: serving, dialing: func() (*tls.Config, error) { return certs.newest().dialing.Clone(), nil }}, nil
}

func (n *Node) servesPeerTLS() bool {
	return slices.ContainsFunc(n.peerListeners, func(l listener) bool { return l.secure })
}

// servePeers hands the peer listeners to a mesh. It does not use etcd's TLS listener, which clears the
// mesh's handshake deadline and stops for good after one accept error.
func (n *Node) servePeers(mesh *peer.Mesh, t peerTLS) error {
	for _, l := range n.peerListeners {
		var secure func(net.Listener) (net.Listener, error)
		if l.secure {
			secure = func(l net.Listener) (net.Listener, error) { return tls.NewListener(l, t.serving), nil }
		}
		if err := mesh.Serve(l, secure); err != nil {
			return fmt.Errorf("serve peers: %w", err)
		}
	}
	return nil
}

// addressCheck returns how to treat a peer whose certificate does not name its address. byDefault is
// datadir.Identity.ChecksAddresses.
func addressCheck(t *config.TLS, byDefault bool) peer.AddressCheck {
	switch {
	case t.AnyAddress:
		return peer.SkipAddresses
	case t.VerifyAddress || byDefault:
		return peer.EnforceAddresses
	}
	return peer.WarnOfAddresses
}

// sayUncheckedAddresses warns if peers present certificates, and the operator has not decided on the address check.
func (n *Node) sayUncheckedAddresses(t *config.TLS, byDefault bool) {
	certified := n.servesPeerTLS() && (t.TrustedCAFile != "" || t.ClientCertAuth)
	if certified && addressCheck(t, byDefault) == peer.WarnOfAddresses {
		n.log.Warn("this cluster was created by an earlier release, so peers may connect from addresses that their certificates do not name; " +
			"pass --peer-verify-client-san to reject them, or --peer-skip-client-san-verification to allow them (see docs/security.md)")
	}
}
