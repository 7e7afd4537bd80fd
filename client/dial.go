package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client/internal/connpool"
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
	// Logger replaces slog.Default. See WithLogger.
	Logger *slog.Logger
}

// WithLogger returns a configuration that logs to log. Only problems that no call can return are warnings or errors, such
// as work that ignores the end of its lock. clientv3's own lines, such as those about retries, get the debug level.
func WithLogger(config clientv3.Config, log *slog.Logger) clientv3.Config {
	config.Logger = etcdlog.Quiet(log)
	return config
}

// Dial returns a client with its own connections, which Close closes. It does not wait for the cluster. It uses
// WithAddressRotation and WithLogger. For other settings, use New.
//
// The client connects to two random endpoints, and to others if those fail. Calls and watches through Etcd leave a
// node that hangs within 15 seconds. If its node lacks the shard of a lock, the client calls another, as with NewRouting.
func Dial(config Config) (*Client, error) {
	ttl := cmp.Or(config.TTL, DefaultTTL)
	if len(config.Endpoints) == 0 || ttl < MinTTL {
		return nil, fmt.Errorf("%w: Dial needs an endpoint and a TTL of at least %v", ErrOption, MinTTL)
	}
	settings := WithAddressRotation(clientv3.Config{
		Endpoints: config.Endpoints, TLS: config.TLS, DialOptions: connpool.Options(),
		DialKeepAliveTime: pingAfter, DialKeepAliveTimeout: pingTimeout,
	})
	if config.Credentials != nil {
		settings = WithCredentials(settings, config.Credentials)
	}
	etcd, err := clientv3.New(WithLogger(settings, cmp.Or(config.Logger, slog.Default())))
	if err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}
	connect(etcd, addressNetwork{etcd, config})
	c := NewRouting(etcd)
	c.ttl, c.closeEtcd = ttl, true
	return c, nil
}

// Etcd returns the underlying etcd client, for example for fenced writes.
func (c *Client) Etcd() *clientv3.Client { return c.etcd }
