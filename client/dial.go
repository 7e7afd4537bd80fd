package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/logutil"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client/internal/standby"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
)

// DefaultTTL is the TTL of the sessions that a Client opens by itself, unless Config.TTL or the call sets another.
const DefaultTTL = 10 * time.Second

// A connection with an open call, such as a watch, is closed if it stays silent for pingAfter and pingTimeout. gRPC allows no
// shorter pingAfter. It also uses pingTimeout as the TCP user timeout, so a brief network outage must fit into that.
const pingAfter, pingTimeout = 10 * time.Second, 5 * time.Second

// Config configures Dial. Only Endpoints is required.
type Config struct {
	// Endpoints has the address or URL of every node.
	Endpoints []string
	// TLS enables TLS, except for endpoints that start with http://.
	TLS *tls.Config
	// Credentials returns the user and password for each login. See WithCredentials.
	Credentials func(context.Context) (user, password string, err error)
	// TTL replaces DefaultTTL.
	TTL time.Duration
}

// Dial returns a client with its own connections, which Close closes. It does not wait for the cluster. It uses
// WithAddressRotation and clientv3's default logger, but does not log canceled requests. For another logger or other
// settings, use New.
//
// The client connects to two random endpoints, and to others if those fail. Calls and watches through Etcd leave a
// node that hangs within 15 seconds.
func Dial(config Config) (*Client, error) {
	ttl := cmp.Or(config.TTL, DefaultTTL)
	if len(config.Endpoints) == 0 || ttl < MinTTL {
		return nil, fmt.Errorf("%w: Dial needs an endpoint and a TTL of at least %v", ErrOption, MinTTL)
	}
	settings := WithAddressRotation(clientv3.Config{
		Endpoints: config.Endpoints, TLS: config.TLS, DialOptions: standby.Options(),
		DialKeepAliveTime: pingAfter, DialKeepAliveTimeout: pingTimeout,
	})
	if config.Credentials != nil {
		settings = WithCredentials(settings, config.Credentials)
	}
	log, err := logutil.CreateDefaultZapLogger(clientv3.ClientLogLevel())
	if err != nil {
		return nil, fmt.Errorf("client: create logger: %w", err)
	}
	// The client routinely cancels requests that it no longer needs.
	settings.Logger = etcdlog.WithoutCancellations(log.Named("etcd-client"))
	etcd, err := clientv3.New(settings)
	if err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}
	c := New(etcd)
	c.ttl, c.closeEtcd = ttl, true
	return c, nil
}

// Etcd returns the underlying etcd client, for example for fenced writes.
func (c *Client) Etcd() *clientv3.Client { return c.etcd }
