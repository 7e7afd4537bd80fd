package command

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/client/pkg/v3/srv"
)

const defaultEndpoint = "127.0.0.1:2379"

// connectionFlags parses etcdctl's flags into a connection.
type connectionFlags struct {
	*connection

	set               *pflag.FlagSet
	list              endpointList
	insecureTransport bool
	debug             bool
	pingAfter         time.Duration
	// domain, service and insecureDiscovery select SRV records, and lookup resolves them.
	domain, service   string
	insecureDiscovery bool
	lookup            func(service, domain, name string) (*srv.SRVClients, error)
}

func newConnectionFlags(c *connection) *connectionFlags {
	set := pflag.NewFlagSet("connection", pflag.ContinueOnError)
	f := &connectionFlags{connection: c, set: set, lookup: srv.GetClient}
	set.Var(&f.list, "endpoints", "comma-separated `addresses` of the nodes")
	set.StringVar(&c.user, "user", "", "authenticate as `name[:password]`; a terminal is prompted for a missing password")
	set.StringVar(&c.password, "password", "", "password for --user")
	set.StringVar(&c.token, "auth-jwt-token", "", "authenticate with this `token` instead of --user")
	set.StringVar(&c.tls.TrustedCAFile, "cacert", "", "verify server certificates with this CA `file`")
	set.StringVar(&c.tls.CertFile, "cert", "", "TLS client certificate `file`")
	set.StringVar(&c.tls.KeyFile, "key", "", "TLS client key `file`")
	set.BoolVar(&c.tls.InsecureSkipVerify, "insecure-skip-tls-verify", false, "do not verify server certificates")
	set.BoolVar(&f.insecureTransport, "insecure-transport", true, "connect without TLS unless an https:// endpoint or a TLS flag selects it")
	set.StringVarP(&f.domain, "discovery-srv", "d", "", "take the endpoints from the SRV records of this `domain`")
	set.StringVar(&f.service, "discovery-srv-name", "", "`suffix` of the SRV records' service name")
	set.BoolVar(&f.insecureDiscovery, "insecure-discovery", true, "accept SRV records of endpoints without TLS")
	set.DurationVar(&c.dialTimeout, "dial-timeout", 2*time.Second, "timeout for one attempt to connect and log in")
	set.DurationVar(&c.commandTimeout, "command-timeout", 5*time.Second, "timeout for a short request or for silence, not for a whole command")
	set.DurationVar(&f.pingAfter, "keepalive-time", 0, "ping a node after this idle time, at least 10s (default: 10s for commands with long requests)")
	set.DurationVar(&c.keepAliveTimeout, "keepalive-timeout", 0, "timeout for a ping (default: --dial-timeout)")
	// These are accepted for scripts that pass one set of flags to both programs. The commands size their own messages.
	set.Int("max-request-bytes", 0, "ignored")
	set.Int("max-recv-bytes", 0, "ignored")
	set.BoolVar(&f.debug, "debug", false, "not supported")
	for _, name := range []string{"max-request-bytes", "max-recv-bytes", "debug"} {
		set.Lookup(name).Hidden = true
	}
	return f
}

// register adds the connection flags to a command and its subcommands. The ETCDCTL_ variables apply
// after parsing instead of as defaults, because help prints defaults and the variables hold passwords.
func (c *connection) register(cmd *cobra.Command, environ []string) {
	f := newConnectionFlags(c)
	cmd.PersistentFlags().AddFlagSet(f.set)
	cmd.PersistentPreRunE = func(running *cobra.Command, _ []string) (err error) {
		running.SetContext(context.WithValue(running.Context(), connectionKey{}, c))
		if len(f.list) > 1 {
			say(running.ErrOrStderr(), "warning: only the last --endpoints applies; separate several addresses with commas")
		}
		if err := f.resolve(environ); err != nil || !c.lacksPassword() {
			return err
		}
		c.password, err = askPassword(running.Context(), running.InOrStdin(), running.ErrOrStderr())
		return err
	}
}

// resolve completes the connection after the command line has been parsed.
func (f *connectionFlags) resolve(environ []string) error {
	if err := applyEnvironment(f.set, environ); err != nil {
		return err
	}
	// As variables, the SRV domain and the token yield to explicit endpoints and to a user.
	if f.list != nil && !f.set.Changed("discovery-srv") {
		f.domain = ""
	}
	if f.user != "" && !f.set.Changed("auth-jwt-token") {
		f.token = ""
	}
	f.endpoints, f.requireTLS, f.keepAlive = f.list.String(), !f.insecureTransport, cmp.Or(f.pingAfter, f.keepAlive)
	switch {
	case f.debug:
		return fmt.Errorf("--debug is not supported: remove it, or debug the connection with etcdctl; %w", errUsage)
	case len(f.addresses()) == 0:
		return fmt.Errorf("--endpoints is empty; %w", errUsage)
	case f.commandTimeout <= 0:
		return fmt.Errorf("--command-timeout must be positive; %w", errUsage)
	case f.pingAfter < 0 || f.keepAliveTimeout < 0:
		return fmt.Errorf("--keepalive-time and --keepalive-timeout must not be negative; %w", errUsage)
	case f.domain != "":
		return f.discover()
	}
	return nil
}

// discover replaces the endpoints with those in DNS. Without --insecure-discovery, certificates must name the domain,
// because the host names in the records are not authenticated.
func (f *connectionFlags) discover() error {
	found, err := f.lookup("etcd-client", f.domain, f.service)
	if err != nil {
		return fmt.Errorf("look up the SRV records of %s: %w; check --discovery-srv, or pass --endpoints instead", f.domain, err)
	}
	endpoints := found.Endpoints
	if !f.insecureDiscovery {
		f.tls.ServerName = f.domain
		endpoints = slices.DeleteFunc(endpoints, func(url string) bool { return !strings.HasPrefix(url, "https://") })
	}
	if len(endpoints) == 0 {
		return fmt.Errorf("%s has no usable SRV records; check --discovery-srv and --insecure-discovery", f.domain)
	}
	f.endpoints = strings.Join(endpoints, ",")
	return nil
}

// applyEnvironment sets each flag that the command line omits from its ETCDCTL_ variable. Hidden flags have none.
func applyEnvironment(set *pflag.FlagSet, environ []string) (err error) {
	set.VisitAll(func(f *pflag.Flag) {
		name, value := "ETCDCTL_"+strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_")), ""
		for _, e := range environ {
			if rest, ok := strings.CutPrefix(e, name+"="); ok {
				value = cmp.Or(rest, value)
			}
		}
		if value != "" && !f.Changed && !f.Hidden && f.Value.Set(value) != nil {
			err = fmt.Errorf("%s is not a valid %s; %w", name, f.Value.Type(), errUsage)
		}
	})
	return err
}

// endpointList is the values of --endpoints, or nil if there are none.
type endpointList []string

// String returns the last value. etcdctl would join them, but a released script may override a default with another cluster.
func (l *endpointList) String() string {
	if *l == nil {
		return defaultEndpoint
	}
	return (*l)[len(*l)-1]
}

// Type makes the help text quote the default.
func (*endpointList) Type() string { return "string" }

// Set adds a value.
func (l *endpointList) Set(addresses string) error {
	*l = append(*l, addresses)
	return nil
}
