package node

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/latchkey-db/latchkey/internal/node/config"
)

// expiryNotice is how long before a certificate expires Validate warns.
const expiryNotice = 7 * 24 * time.Hour

// unopened returns stand-ins for the listeners of urls, from which a node learns whether it needs certificates.
func unopened(urls types.URLs) (listeners []listener) {
	for _, u := range urls {
		listeners = append(listeners, listener{secure: isSecure(u)})
	}
	return listeners
}

func (v *validation) checkClientTLS() {
	c, n := v.config, v.node
	urls := slices.Concat(c.ListenClientURLs, c.ListenHTTPURLs, c.ListenMetricsURLs)
	if !slices.ContainsFunc(urls, isSecure) || !v.hasFiles(&c.ClientTLS) {
		return
	}
	n.listeners = unopened(urls)
	if err := n.openTLS(v.options); err != nil {
		v.add(SeverityError, err)
		return
	}
	certs := n.clientCerts
	v.checkExpiry("client", certs.current.expires)
	v.checkCertificate(c.ClientTLS.CertFile, &certs.current.serving.Certificates[0], x509.ExtKeyUsageServerAuth, c.AdvertiseClientURLs)
}

// checkPeerTLS checks the peer certificates. checksAddresses is datadir.Identity.ChecksAddresses.
func (v *validation) checkPeerTLS(checksAddresses bool) {
	c, n, t := v.config, v.node, &v.config.PeerTLS
	n.peerListeners = unopened(c.ListenPeerURLs)
	if (n.servesPeerTLS() || t.SelfSigned()) && !v.hasFiles(t) {
		return
	}
	secure, err := n.openPeerTLS(v.options)
	if err != nil {
		v.add(SeverityError, err)
		return
	}
	n.sayUncheckedAddresses(t, checksAddresses)
	certs := secure.certs
	if certs == nil {
		if _, err := secure.dialing(); err != nil {
			v.warn("the node could not connect to a peer with TLS: %w", err)
		}
		return
	}
	v.checkExpiry("peer", certs.current.expires)
	own := &certs.current.serving.Certificates[0]
	v.checkCertificate(t.CertFile, own, x509.ExtKeyUsageServerAuth, c.AdvertisePeerURLs)
	v.checkTrusted(t.CertFile, own, certs.current.dialing.RootCAs)
	if t.TrustedCAFile == "" && !t.ClientCertAuth {
		return // peers do not ask for a certificate
	}
	file := t.CertFile
	shown, _ := certs.current.dialing.GetClientCertificate(nil) // returns the loaded certificate
	if t.ShownCertFile != "" {
		file = t.ShownCertFile
		v.checkTrusted(file, shown, certs.current.serving.ClientCAs)
	}
	v.checkCertificate(file, shown, x509.ExtKeyUsageClientAuth, nil)
	v.checkAllowed(file, shown.Leaf, t)
}

// hasFiles reports whether the certificate and key are configured, so that loading them writes nothing.
// For a self-signed certificate, it checks the other files itself.
func (v *validation) hasFiles(t *config.TLS) bool {
	if !t.SelfSigned() {
		return t.CertFile != "" && t.KeyFile != "" // or the parser has reported it
	}
	if _, err := readAuthorities(t.TrustedCAFile); err != nil {
		v.add(SeverityError, fmt.Errorf("read certificates: %w", err))
	}
	if t.CRLFile != "" {
		v.add(SeverityError, checkRevocations(t.CRLFile))
	}
	return false
}

func (v *validation) checkExpiry(port string, expires time.Time) {
	switch left, at := time.Until(expires), expires.Format(time.RFC3339); {
	case left < 0:
		v.warn("a certificate or CA of the %s port expired at %s; renew it, or TLS handshakes fail", port, at)
	case left < expiryNotice:
		v.warn("a certificate or CA of the %s port expires at %s; renew it", port, at)
	}
}

// checkCertificate warns if the other side of a handshake would reject the certificate's usage, dates or names.
func (v *validation) checkCertificate(file string, cert *tls.Certificate, usage x509.ExtKeyUsage, advertised []url.URL) {
	leaf := cert.Leaf
	if usages := leaf.ExtKeyUsage; len(usages) > 0 && !slices.Contains(usages, usage) && !slices.Contains(usages, x509.ExtKeyUsageAny) {
		v.warn("%s lacks the extended key usage %s, so TLS handshakes would fail; reissue it", file, usage)
	}
	if time.Now().Before(leaf.NotBefore) {
		v.warn("%s is not valid before %s; check the clock", file, leaf.NotBefore.Format(time.RFC3339))
	}
	for _, u := range advertised {
		if u.Scheme == "https" && leaf.VerifyHostname(u.Hostname()) != nil {
			v.warn("%s is not valid for the advertised URL %s; add the host to its subject alternative names", file, u.String())
		}
	}
}

// checkTrusted warns if peers with the same CAs as this node would not trust its certificate. Nil roots are the system's.
func (v *validation) checkTrusted(file string, cert *tls.Certificate, roots *x509.CertPool) {
	if now := time.Now(); now.Before(cert.Leaf.NotBefore) || now.After(cert.Leaf.NotAfter) {
		return // reported already
	}
	chain := x509.NewCertPool()
	for _, c := range parseCertificates(cert.Certificate[1:]) {
		chain.AddCert(c)
	}
	if _, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: chain, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}); err != nil {
		v.warn("peers with this node's --peer-trusted-ca-file would reject %s: %w", file, err)
	}
}

// checkAllowed warns if peers with the same lists of names as this node would reject its certificate.
func (v *validation) checkAllowed(file string, leaf *x509.Certificate, t *config.TLS) {
	covered := func(host string) bool { return leaf.VerifyHostname(host) == nil }
	if len(t.AllowedCNs) > 0 && !slices.Contains(t.AllowedCNs, leaf.Subject.CommonName) ||
		len(t.AllowedHostnames) > 0 && !slices.ContainsFunc(t.AllowedHostnames, covered) {
		v.warn("peers with this node's --peer-cert-allowed-cn or --peer-cert-allowed-hostname would reject %s", file)
	}
}
