package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/internal/base/pemfile"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/addresses"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// connection holds etcdctl's connection flags.
type connection struct {
	endpoints, user, password, token string
	tls                              transport.TLSInfo
	// requireTLS selects TLS even without a certificate flag or an https:// endpoint.
	requireTLS  bool
	dialTimeout time.Duration
	// commandTimeout bounds a short request, or the silence of a long one.
	commandTimeout time.Duration
	// keepAlive is the idle time after which the client pings a node, or 0 for no pings. keepAliveTimeout is the time
	// for the response, or 0 for dialTimeout.
	keepAlive, keepAliveTimeout time.Duration
	// awaitStragglers makes requireOneCluster wait for every endpoint until its timeout.
	awaitStragglers bool
	// surveyed is the only cluster that requireOneCluster has found, or 0.
	surveyed atomic.Uint64
	// onlyAddress is set for a connection to one node. It points to the IP address to dial, or to "" for any of the endpoint's.
	onlyAddress *string
	refusals    refusals
}

// at returns a connection with the same settings and only one endpoint.
func (c *connection) at(address string) *connection {
	return &connection{
		endpoints: address, user: c.user, password: c.password, token: c.token, tls: c.tls, requireTLS: c.requireTLS,
		dialTimeout: c.dialTimeout, commandTimeout: c.commandTimeout, keepAlive: c.keepAlive, keepAliveTimeout: c.keepAliveTimeout,
	}
}

// lacksPassword reports whether --user was given without any password. The client then does not log in.
func (c *connection) lacksPassword() bool {
	return c.user != "" && c.password == "" && c.token == "" && !strings.Contains(c.user, ":")
}

func (c *connection) addresses() []string {
	all := strings.Split(c.endpoints, ",")
	for i := range all {
		all[i] = strings.TrimSpace(all[i])
	}
	return slices.DeleteFunc(all, func(address string) bool { return address == "" })
}

// dialsAddresses reports whether the command chooses among the addresses of a host name. gRPC's own dialer never leaves a frozen
// first address, but only that dialer supports HTTPS_PROXY.
func (c *connection) dialsAddresses() bool {
	names := slices.DeleteFunc(c.addresses(), func(endpoint string) bool { return addresses.Name(endpoint) == "" })
	return len(names) > 0 && !slices.ContainsFunc(names, func(endpoint string) bool {
		proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: addresses.Name(endpoint)}})
		return proxy != nil || err != nil
	})
}

func (c *connection) usesTLS() bool {
	return c.requireTLS || !c.tls.Empty() || c.tls.TrustedCAFile != "" || c.tls.InsecureSkipVerify || strings.HasPrefix(c.endpoints, "https://")
}

// bounded returns a context for one request.
func (c *connection) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, c.commandTimeout, errNoAnswer)
}

var errNoAnswer = errors.New("no response within --command-timeout; check --endpoints, the TLS flags and that the cluster has a quorum")

// open returns a client, which the caller closes. It retries a login that times out during an election.
func (c *connection) open(ctx context.Context) (*clientv3.Client, error) {
	if err := c.requireOneCluster(ctx); err != nil {
		return nil, err
	}
	config := clientv3.Config{
		Endpoints: c.addresses(), DialTimeout: c.dialTimeout,
		DialKeepAliveTime: c.keepAlive, DialKeepAliveTimeout: cmp.Or(c.keepAliveTimeout, c.dialTimeout),
		Logger:      etcdlog.New(slog.New(slog.DiscardHandler)), // Run prints the error
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(c.refusals.unary), grpc.WithChainStreamInterceptor(c.refusals.stream)},
	}
	if c.dialsAddresses() {
		config.DialOptions = append(config.DialOptions, addresses.Only(*cmp.Or(c.onlyAddress, new(string))))
	}
	config.Username, config.Password = c.user, c.password
	if name, password, ok := strings.Cut(c.user, ":"); ok && c.password == "" {
		config.Username, config.Password = name, password
	}
	if c.token != "" {
		config.Username, config.Password, config.Token = "", "", c.token
	}
	if c.usesTLS() {
		secure, err := pemfile.ClientConfig(c.tls.TrustedCAFile, c.tls.CertFile, c.tls.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("TLS: %w", err)
		}
		secure.ServerName, secure.InsecureSkipVerify = c.tls.ServerName, c.tls.InsecureSkipVerify
		config.TLS = secure
	}
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	var backoff timing.Backoff
	for {
		etcd, err := dial(ctx, config)
		if !hedge.Transient(err) {
			return etcd, err
		}
		if !timing.Sleep(ctx, hedge.RetryPause(&backoff, err)) {
			return nil, context.Cause(ctx)
		}
	}
}

// anonymous returns a connection without a login to one endpoint. Unless address is "", it dials that IP address.
func (c *connection) anonymous(endpoint, address string) *connection {
	return &connection{endpoints: endpoint, onlyAddress: &address, tls: c.tls, requireTLS: c.usesTLS(), commandTimeout: c.commandTimeout}
}

// callOnce sends one request on a new connection. It fails at once if the node is unreachable.
func (c *connection) callOnce(ctx context.Context, method string, request, response any) error {
	etcd, err := c.open(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = etcd.Close() }()
	// A stream bypasses the client's retries of unary calls.
	stream, err := etcd.ActiveConnection().NewStream(ctx, new(grpc.StreamDesc), method)
	if err != nil {
		return err
	}
	_ = stream.SendMsg(request) // RecvMsg returns the error
	return stream.RecvMsg(response)
}

// dial is clientv3.New, but abandons the login if ctx ends. The client outlives ctx.
func dial(ctx context.Context, config clientv3.Config) (*clientv3.Client, error) {
	lifetime, abandon := context.WithCancel(context.WithoutCancel(ctx))
	config.Context = lifetime
	keep := context.AfterFunc(ctx, abandon)
	etcd, err := clientv3.New(config)
	if keep() {
		return etcd, err
	}
	if err == nil {
		_ = etcd.Close() // it was not used
	}
	return nil, context.Cause(ctx)
}
