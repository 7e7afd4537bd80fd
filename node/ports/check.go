package ports

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/pemfile"
	"github.com/latchkey-db/latchkey/node/config"
)

// expiryNotice is how long before a certificate expires a check warns.
const expiryNotice = 7 * 24 * time.Hour

// Report receives the findings of a check.
type Report struct {
	// Error is for a fault that would fail a start, and Warning for one that would fail handshakes.
	Error, Warning func(error)
}

func (r Report) warn(format string, args ...any) { r.Warning(fmt.Errorf(format, args...)) }

// CheckClientTLS checks the certificates for clients. It writes no file.
func CheckClientTLS(c *config.Config, log *slog.Logger, r Report) {
	if !slices.ContainsFunc(clientURLs(c), isSecure) {
		return
	}
	if !r.hasFiles(&c.ClientTLS) {
		return
	}
	secure, err := LoadClientTLS(c, log)
	if err != nil {
		r.Error(err)
		return
	}
	current, err := secure.certs.newest()
	if err != nil {
		r.Error(err)
		return
	}
	r.checkExpiry("client", secure.Expires())
	r.checkCertificate(c.ClientTLS.CertFile, current.served, x509.ExtKeyUsageServerAuth, c.AdvertiseClientURLs)
}

// CheckPeerTLS checks the peer certificates. It writes no file. checksAddresses is datadir.Identity.ChecksAddresses.
func CheckPeerTLS(c *config.Config, checksAddresses bool, log *slog.Logger, r Report) {
	t := &c.PeerTLS
	if (servesPeerTLS(c) || t.SelfSigned()) && !r.hasFiles(t) {
		return
	}
	secure, err := LoadPeerTLS(c, log)
	if err != nil {
		r.Error(err)
		return
	}
	WarnOfUncheckedAddresses(c, checksAddresses, log)
	current, err := secure.certs.newest()
	if err != nil {
		r.warn("the node could not connect to a peer with TLS: %w", err)
	}
	if err != nil || !servesPeerTLS(c) {
		return
	}
	r.checkExpiry("peer", secure.Expires())
	r.checkCertificate(t.CertFile, current.served, x509.ExtKeyUsageServerAuth, c.AdvertisePeerURLs)
	r.checkTrusted(t.CertFile, current.served, current.trusted.pool)
	if t.TrustedCAFile == "" && !t.ClientCertAuth {
		return // peers do not ask for a certificate
	}
	file := t.CertFile
	if t.ShownCertFile != "" {
		file = t.ShownCertFile
		r.checkTrusted(file, current.shown, current.trusted.pool)
	}
	r.checkCertificate(file, current.shown, x509.ExtKeyUsageClientAuth, nil)
	if restrictsNames(t) && !hasAllowedName(t, current.shown.Leaf) {
		r.warn("peers with this node's --peer-cert-allowed-cn or --peer-cert-allowed-hostname would reject %s", file)
	}
}

// hasFiles reports whether the certificate and key are configured, so that loading them writes nothing.
// For a self-signed certificate, it checks the other files itself.
func (r Report) hasFiles(t *config.TLS) bool {
	if !t.SelfSigned() {
		return t.CertFile != "" && t.KeyFile != "" // or the parser has reported it
	}
	if _, err := readAuthorities(t.TrustedCAFile); err != nil {
		r.Error(fmt.Errorf("read certificates: %w", err))
	}
	if _, err := readRevocations(t.CRLFile); err != nil {
		r.Error(err)
	}
	return false
}

func (r Report) checkExpiry(port string, expires time.Time) {
	switch left, at := time.Until(expires), expires.Format(time.RFC3339); {
	case left < 0:
		r.warn("a certificate or CA of the %s port expired at %s; renew it, or TLS handshakes fail", port, at)
	case left < expiryNotice:
		r.warn("a certificate or CA of the %s port expires at %s; renew it", port, at)
	}
}

// checkCertificate warns if the other side of a handshake would reject the certificate's usage, dates or names.
func (r Report) checkCertificate(file string, cert *tls.Certificate, usage x509.ExtKeyUsage, advertised []url.URL) {
	leaf := cert.Leaf
	if usages := leaf.ExtKeyUsage; len(usages) > 0 && !slices.Contains(usages, usage) && !slices.Contains(usages, x509.ExtKeyUsageAny) {
		r.warn("%s lacks the extended key usage %s, so TLS handshakes would fail; reissue it", file, usage)
	}
	if time.Now().Before(leaf.NotBefore) {
		r.warn("%s is not valid before %s; check the clock", file, leaf.NotBefore.Format(time.RFC3339))
	}
	for _, u := range advertised {
		if u.Scheme == "https" && leaf.VerifyHostname(u.Hostname()) != nil {
			r.warn("%s is not valid for the advertised URL %s; add the host to its subject alternative names", file, u.String())
		}
	}
}

// checkTrusted warns if peers with the same CAs as this node would not trust its certificate. Nil roots are the system's.
func (r Report) checkTrusted(file string, cert *tls.Certificate, roots *x509.CertPool) {
	if now := time.Now(); now.Before(cert.Leaf.NotBefore) || now.After(cert.Leaf.NotAfter) {
		return // reported already
	}
	chain := pemfile.Pool(parseCertificates(cert.Certificate[1:]))
	if _, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: chain, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}); err != nil {
		r.warn("peers with this node's --peer-trusted-ca-file would reject %s: %w", file, err)
	}
}
