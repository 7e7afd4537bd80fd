package ports

import (
	"context"
	"crypto/tls"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/latchkey-db/latchkey/node/config"
)

// ClientTLS is the TLS configuration of the listeners for clients.
type ClientTLS struct {
	// Serving uses the current files at each handshake.
	Serving *tls.Config
	certs   *certificates
}

// LoadClientTLS loads the certificates for clients. With --auto-tls, it creates them in the data directory.
func LoadClientTLS(c *config.Config, log *slog.Logger) (*ClientTLS, error) {
	certs, err := newCertificates(&c.ClientTLS, filepath.Join(c.DataDir, "fixtures", "client"), hostsOf(clientURLs(c)), log)
	if err != nil {
		return nil, err
	}
	serving, err := certs.serving()
	if err != nil {
		return nil, err
	}
	return &ClientTLS{Serving: serving, certs: certs}, nil
}

// Expires returns the first expiry among the current certificates and authorities.
func (t *ClientTLS) Expires() time.Time { return t.certs.expires() }

// ReloadError returns an error while a changed file is unusable.
func (t *ClientTLS) ReloadError() error { return t.certs.reloadError() }

// Watch closes the connections that a changed CA file or revocation list no longer admits, until ctx ends.
func (t *ClientTLS) Watch(ctx context.Context) { t.certs.watch(ctx) }

func clientURLs(c *config.Config) types.URLs {
	return slices.Concat(c.ListenClientURLs, c.ListenHTTPURLs, c.ListenMetricsURLs)
}

func hostsOf(urls types.URLs) (hosts []string) {
	for _, u := range urls {
		hosts = append(hosts, u.Host)
	}
	return hosts
}
