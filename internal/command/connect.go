package command

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// connection holds etcdctl's connection flags.
type connection struct {
	endpoints, user, password string
	tls                       transport.TLSInfo
	dialTimeout               time.Duration
	// commandTimeout bounds each request that does not wait for a lock.
	commandTimeout time.Duration
	// keepAlive is the idle time after which the client pings a node, or 0 for no pings.
	keepAlive time.Duration
	refusals  refusals
}

// register adds the connection flags to a command and its subcommands. The ETCDCTL_ variables apply
// after parsing instead of as defaults, because help prints defaults and the variables hold passwords.
func (c *connection) register(cmd *cobra.Command, environ []string) {
	set := pflag.NewFlagSet("connection", pflag.ContinueOnError)
	set.StringVar(&c.endpoints, "endpoints", "127.0.0.1:2379", "comma-separated `addresses` of the nodes")
	set.StringVar(&c.user, "user", "", "authenticate as `name[:password]`")
	set.StringVar(&c.password, "password", "", "password for --user")
	set.StringVar(&c.tls.TrustedCAFile, "cacert", "", "verify server certificates with this CA `file`")
	set.StringVar(&c.tls.CertFile, "cert", "", "TLS client certificate `file`")
	set.StringVar(&c.tls.KeyFile, "key", "", "TLS client key `file`")
	set.BoolVar(&c.tls.InsecureSkipVerify, "insecure-skip-tls-verify", false, "do not verify server certificates")
	set.DurationVar(&c.dialTimeout, "dial-timeout", 2*time.Second, "timeout for one attempt to connect and log in")
	set.DurationVar(&c.commandTimeout, "command-timeout", 5*time.Second, "timeout for each request, except waiting for a lock or a reshard")
	cmd.PersistentFlags().AddFlagSet(set)
	cmd.PersistentPreRunE = func(running *cobra.Command, _ []string) error {
		running.SetContext(context.WithValue(running.Context(), connectionKey{}, c))
		if err := applyEnvironment(set, environ); err != nil {
			return err
		}
		switch {
		case len(c.addresses()) == 0:
			return fmt.Errorf("--endpoints is empty; %w", errUsage)
		case c.commandTimeout <= 0:
			return fmt.Errorf("--command-timeout must be positive; %w", errUsage)
		}
		return nil
	}
}

// applyEnvironment sets each flag that the command line omits from its ETCDCTL_ variable.
func applyEnvironment(set *pflag.FlagSet, environ []string) (err error) {
	set.VisitAll(func(f *pflag.Flag) {
		name := "ETCDCTL_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
		for _, e := range environ {
			if value, ok := strings.CutPrefix(e, name+"="); ok && value != "" && !f.Changed && f.Value.Set(value) != nil {
				err = fmt.Errorf("%s is not a valid %s; %w", name, f.Value.Type(), errUsage)
			}
		}
	})
	return err
}

func (c *connection) addresses() []string {
	all := strings.Split(c.endpoints, ",")
	for i := range all {
		all[i] = strings.TrimSpace(all[i])
	}
	return slices.DeleteFunc(all, func(address string) bool { return address == "" })
}

// bounded returns a context for one request.
func (c *connection) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, c.commandTimeout, errNoAnswer)
}

var errNoAnswer = errors.New("no response within --command-timeout; check --endpoints, the TLS flags and that the cluster has a quorum")

// open returns a client, which the caller closes. It retries a login that times out during an election.
func (c *connection) open(ctx context.Context) (*clientv3.Client, error) {
	config := clientv3.Config{
		Endpoints: c.addresses(), DialTimeout: c.dialTimeout, DialKeepAliveTime: c.keepAlive, DialKeepAliveTimeout: c.dialTimeout,
		Logger:      etcdlog.New(slog.New(slog.DiscardHandler)), // Run prints the error
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(c.refusals.unary), grpc.WithChainStreamInterceptor(c.refusals.stream)},
	}
	config.Username, config.Password = c.user, c.password
	if name, password, ok := strings.Cut(c.user, ":"); ok && c.password == "" {
		config.Username, config.Password = name, password
	}
	if !c.tls.Empty() || c.tls.TrustedCAFile != "" || c.tls.InsecureSkipVerify || strings.HasPrefix(c.endpoints, "https://") {
		var err error
		if config.TLS, err = c.tls.ClientConfig(); err != nil {
			return nil, fmt.Errorf("TLS: %w", err)
		}
	}
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	var backoff hedge.Backoff
	for {
		etcd, err := dial(ctx, config)
		if !hedge.Transient(err) {
			return etcd, err
		}
		if !timing.Sleep(ctx, backoff.After(err)) {
			return nil, context.Cause(ctx)
		}
	}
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
