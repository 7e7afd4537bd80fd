package ports

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/internal/base/pemfile"
	"github.com/latchkey-db/latchkey/node/config"
)

// certificates are the TLS files of the client ports or of the peer ports, and the connections that they have admitted.
// Each kind of file is reloaded on its own, so that a broken key cannot delay a revocation.
type certificates struct {
	settings *config.TLS
	own      *reloaded[pairs]
	trusted  *reloaded[authorities]
	revoked  *reloaded[revocations]
	open     connections
	log      *slog.Logger
}

// pairs is one version of the node's certificates. Both are empty if it has none.
type pairs struct {
	// served is for incoming connections, and shown for outgoing peer connections.
	served, shown *tls.Certificate
}

// newCertificates reads no file yet. If the settings ask for a self-signed certificate, it creates one for hosts in dir.
func newCertificates(t *config.TLS, dir string, hosts []string, log *slog.Logger) (*certificates, error) {
	files := *t
	if t.SelfSigned() {
		made, err := transport.SelfCert(etcdlog.New(log), dir, hosts, t.SelfSignedYears)
		if err != nil {
			return nil, fmt.Errorf("make certificate: %w", err)
		}
		files.CertFile, files.KeyFile = made.CertFile, made.KeyFile
	}
	return &certificates{
		settings: t, log: log,
		own:     newReloaded(func() (*pairs, error) { return readPairs(&files) }, log, files.CertFile, files.KeyFile, t.ShownCertFile, t.ShownKeyFile),
		trusted: newReloaded(func() (*authorities, error) { return readAuthorities(t.TrustedCAFile) }, log, t.TrustedCAFile),
		revoked: newReloaded(func() (*revocations, error) { return readRevocations(t.CRLFile) }, log, t.CRLFile),
	}, nil
}

func readPairs(t *config.TLS) (*pairs, error) {
	if t.CertFile == "" && t.KeyFile == "" {
		return &pairs{served: new(tls.Certificate), shown: new(tls.Certificate)}, nil
	}
	served, err := pemfile.KeyPair(t.CertFile, t.KeyFile)
	shown := served
	if err == nil && (t.ShownCertFile != "" || t.ShownKeyFile != "") {
		shown, err = pemfile.KeyPair(t.ShownCertFile, t.ShownKeyFile)
	}
	if err != nil {
		return nil, err
	}
	return &pairs{served: served, shown: shown}, nil
}

// loaded is the newest usable version of each file.
type loaded struct {
	*pairs

	trusted *authorities
	revoked *revocations
}

// newest reloads the files that have changed. It fails only if one of them has never been usable.
func (c *certificates) newest() (l loaded, err error) {
	if l.pairs, err = c.own.usable(); err != nil {
		return l, fmt.Errorf("read certificates: %w", err)
	}
	if l.trusted, err = c.trusted.usable(); err != nil {
		return l, fmt.Errorf("read certificates: %w", err)
	}
	l.revoked, err = c.revoked.usable()
	return l, err
}

// reloadError returns an error if a file has changed, and the node still uses its previous version.
func (c *certificates) reloadError() error {
	_, own := c.own.get()
	_, trusted := c.trusted.get()
	_, revoked := c.revoked.get()
	return cmp.Or(revoked, trusted, own)
}

// expires returns the first expiry among the current files. serving must have succeeded.
func (c *certificates) expires() time.Time {
	l, _ := c.newest()
	return firstExpiry(parseCertificates(slices.Concat(l.served.Certificate, l.shown.Certificate)), l.trusted.certs)
}

// serving returns the configuration of a server that uses the files as they are at each handshake. It fails if they
// are unusable now. The connections must come from a secure listener of this package.
func (c *certificates) serving() (*tls.Config, error) {
	if _, err := c.newest(); err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, GetConfigForClient: c.accepting}, nil
}

// accepting returns the configuration of one incoming connection.
func (c *certificates) accepting(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	conn, err := closableOf(hello.Conn)
	if err != nil {
		return nil, err
	}
	l, err := c.newest()
	if err != nil {
		return nil, err
	}
	cfg := c.handshake(conn, l)
	cfg.Certificates, cfg.ClientCAs, cfg.NextProtos = []tls.Certificate{*l.served}, l.trusted.pool, []string{"h2"}
	if c.settings.TrustedCAFile != "" || c.settings.ClientCertAuth {
		cfg.ClientAuth = tls.RequireAndVerifyClientCert
	}
	return cfg, nil
}

// handshake returns the configuration that incoming and outgoing connections share. It adds conn to the open connections.
func (c *certificates) handshake(conn *closable, l loaded) *tls.Config {
	t := c.settings
	return &tls.Config{
		MinVersion: max(t.MinVersion, tls.VersionTLS12), MaxVersion: t.MaxVersion, CipherSuites: t.CipherSuites,
		// Unlike VerifyPeerCertificate, this also runs for a resumed session.
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 {
				return nil
			}
			if restrictsNames(t) && (len(state.VerifiedChains) == 0 || !hasAllowedName(t, state.PeerCertificates[0])) {
				return errName
			}
			if err := l.revoked.check(state.PeerCertificates); err != nil {
				return err
			}
			c.open.add(conn, &admission{presented: state.PeerCertificates, verified: state.VerifiedChains, trusted: l.trusted, revoked: l.revoked})
			return nil
		},
	}
}

// errName has etcd's text.
var errName = errors.New("client certificate authentication failed")

func restrictsNames(t *config.TLS) bool { return len(t.AllowedCNs)+len(t.AllowedHostnames) > 0 }

func hasAllowedName(t *config.TLS, leaf *x509.Certificate) bool {
	covered := func(host string) bool { return leaf.VerifyHostname(host) == nil }
	return slices.Contains(t.AllowedCNs, leaf.Subject.CommonName) || slices.ContainsFunc(t.AllowedHostnames, covered)
}
