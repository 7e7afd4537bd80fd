package ports

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/node/config"
)

// tlsInfo translates TLS settings for etcd's library. If they ask for a self-signed certificate, it creates one for
// hosts in dir.
func tlsInfo(t *config.TLS, dir string, hosts []string, log *slog.Logger) (transport.TLSInfo, error) {
	info := transport.TLSInfo{
		CertFile: t.CertFile, KeyFile: t.KeyFile, TrustedCAFile: t.TrustedCAFile, ClientCertAuth: t.ClientCertAuth,
		CRLFile: t.CRLFile, AllowedCNs: t.AllowedCNs, AllowedHostnames: t.AllowedHostnames,
		CipherSuites: t.CipherSuites, MinVersion: t.MinVersion, MaxVersion: t.MaxVersion,
		ClientCertFile: t.ShownCertFile, ClientKeyFile: t.ShownKeyFile,
	}
	if t.SelfSigned() {
		made, err := transport.SelfCert(etcdlog.New(log), dir, hosts, t.SelfSignedYears)
		if err != nil {
			return info, fmt.Errorf("make certificate: %w", err)
		}
		info.CertFile, info.KeyFile = made.CertFile, made.KeyFile
	}
	return info, nil
}

// reloadLogInterval limits the log of failed reloads, which are retried at every handshake.
const reloadLogInterval = time.Minute

// certificates are the certificates and the authorities of a port, which are reloaded when
// their files change.
type certificates struct {
	info transport.TLSInfo
	log  *slog.Logger

	mu sync.Mutex
	// current is the result of the last successful read; mu protects it and the fields below.
	current *loaded
	// seen is the state of the files before that read.
	seen stamps
	// failures limits the log of failed reloads.
	failures *rate.Sometimes
}

// loaded is one version of the files.
type loaded struct {
	// serving is for incoming connections, and dialing for outgoing peer connections.
	serving, dialing *tls.Config
	// expires is the first expiry among the certificates that the two present or trust.
	expires time.Time
}

// stamps show that a file has changed.
type stamps [5]struct {
	modified time.Time
	size     int64
}

func newCertificates(info transport.TLSInfo, log *slog.Logger) *certificates {
	return &certificates{info: info, log: log, failures: &rate.Sometimes{Interval: reloadLogInterval}}
}

// serving returns the configuration of a server that uses the files as they are at
// each handshake. It fails if they are unusable now.
func (c *certificates) serving() (*tls.Config, error) {
	c.seen = c.stamps()
	first, err := c.read()
	if err != nil {
		return nil, fmt.Errorf("read certificates: %w", err)
	}
	if c.info.CRLFile != "" {
		if err := checkRevocations(c.info.CRLFile); err != nil {
			return nil, err
		}
	}
	c.current = first
	serving := first.serving.Clone()
	serving.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return c.newest().serving, nil }
	return serving, nil
}

// newest returns the current version of the files. If that is unusable, it returns the last good one, and the
// next call retries: a file can become readable without a new stamp.
func (c *certificates) newest() *loaded {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.stamps()
	if now == c.seen {
		return c.current
	}
	next, err := c.read()
	if err != nil {
		c.failures.Do(func() {
			c.log.Warn("cannot reload certificates; using the previous ones until the files are fixed",
				slog.String("cert_file", c.info.CertFile), slog.Any("error", err))
		})
		return c.current
	}
	c.current, c.seen, c.failures = next, now, &rate.Sometimes{Interval: reloadLogInterval}
	c.log.Info("reloaded certificates", slog.String("cert_file", c.info.CertFile), slog.Time("expires", next.expires))
	return c.current
}

// expires returns the first expiry among the current files.
func (c *certificates) expires() time.Time { return c.newest().expires }

// read loads the files.
func (c *certificates) read() (*loaded, error) {
	if err := checkSizes(c.info); err != nil {
		return nil, err
	}
	serving, err := c.info.ServerConfig()
	if err != nil {
		return nil, err
	}
	if serving.ClientCAs != nil && serving.ClientCAs.Equal(x509.NewCertPool()) {
		return nil, fmt.Errorf("%s contains no CA certificate in PEM format", c.info.TrustedCAFile)
	}
	dialing, err := dialingConfig(c.info)
	if err != nil {
		return nil, err
	}
	dialing.RootCAs = serving.ClientCAs // the file may have changed since it was checked
	// The library would read the certificates at each handshake.
	own, err := tlsutil.NewCert(c.info.CertFile, c.info.KeyFile, nil)
	if err != nil {
		return nil, err
	}
	shown := own
	if c.info.ClientCertFile != "" {
		shown, err = tlsutil.NewCert(c.info.ClientCertFile, c.info.ClientKeyFile, nil)
		if err != nil {
			return nil, err
		}
	}
	trusted, err := readAuthorities(c.info.TrustedCAFile)
	if err != nil {
		return nil, err
	}
	expires := firstExpiry(parseCertificates(slices.Concat(own.Certificate, shown.Certificate)), trusted)
	serving.GetCertificate, serving.Certificates = nil, []tls.Certificate{*own}
	dialing.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return shown, nil }
	c.info.ConfigureCRLVerification(serving)
	return &loaded{serving: serving, dialing: dialing, expires: expires}, nil
}

// checkSizes bounds the files that etcd's library reads.
func checkSizes(info transport.TLSInfo) error {
	return cmp.Or(bounded.CheckFiles(bounded.Revocations, info.CRLFile),
		bounded.CheckFiles(bounded.Certificates, info.CertFile, info.KeyFile, info.TrustedCAFile, info.ClientCertFile, info.ClientKeyFile))
}

// dialingConfig is info.ClientConfig with the revocation check, which the library omits.
func dialingConfig(info transport.TLSInfo) (*tls.Config, error) {
	if err := checkSizes(info); err != nil {
		return nil, err
	}
	made, err := info.ClientConfig()
	if err == nil {
		info.ConfigureCRLVerification(made)
	}
	return made, err
}

// stamps returns the state of the files. A missing file has the zero stamp.
func (c *certificates) stamps() (all stamps) {
	for i, name := range [len(all)]string{c.info.CertFile, c.info.KeyFile, c.info.TrustedCAFile, c.info.ClientCertFile, c.info.ClientKeyFile} {
		if info, err := os.Stat(name); err == nil {
			all[i].modified, all[i].size = info.ModTime(), info.Size()
		}
	}
	return all
}

// checkRevocations checks that a list of revoked certificates can be read, because
// otherwise every handshake fails.
func checkRevocations(name string) error {
	b, err := bounded.ReadFile(name, bounded.Revocations)
	if err == nil {
		_, err = x509.ParseRevocationList(b)
	}
	if err != nil {
		return fmt.Errorf("read revoked certificates in %s: %w", name, err)
	}
	return nil
}
