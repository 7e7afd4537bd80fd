package clientconn

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
)

const (
	// handshakeTimeout bounds a TLS handshake.
	handshakeTimeout = 10 * time.Second
	// rejectionLogInterval limits a listener's warnings about failed handshakes.
	rejectionLogInterval = 10 * time.Second
)

// The protocols that a server offers in a TLS handshake.
const protoHTTP2, protoHTTP1 = "h2", "http/1.1"

// forkingConfig returns a copy of c.TLS that sets the ALPN protocols, and records whether a client offers only HTTP/2.
func forkingConfig(c *ForkConfig) *tls.Config {
	config := c.TLS.Clone()
	inner := config.GetConfigForClient
	config.NextProtos = []string{protoHTTP2, protoHTTP1}
	if !c.HTTP {
		config.NextProtos = []string{protoHTTP2}
	}
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if client, ok := hello.Conn.(*Conn); ok {
			client.onlyHTTP2 = slices.Contains(hello.SupportedProtos, protoHTTP2) &&
				!slices.Contains(hello.SupportedProtos, protoHTTP1)
		}
		if inner == nil {
			return nil, nil //nolint:nilnil // crypto/tls then takes the configuration that it has
		}
		chosen, err := inner(hello)
		if chosen != nil {
			chosen = chosen.Clone()
			chosen.NextProtos = config.NextProtos
		}
		return chosen, err
	}
	return config
}

// ForkConfig configures a Fork.
type ForkConfig struct {
	// TLS is copied, and its NextProtos are overridden.
	TLS *tls.Config
	// GRPC and HTTP select the servers. With both, a connection goes to gRPC if its client offers only HTTP/2 and its first
	// request is a gRPC call.
	GRPC, HTTP bool
	// Until that request, the fork pings a client that is idle for PingInterval. PingTimeout bounds the wait for the reply.
	PingInterval, PingTimeout time.Duration
	Log                       *slog.Logger
}

// Fork accepts connections, performs their TLS handshakes and passes each to the gRPC or the HTTP server.
type Fork struct {
	listener   net.Listener
	config     ForkConfig
	tls        *tls.Config
	grpc, http chan net.Conn
	// done is closed when the listener is.
	done chan struct{}
	once sync.Once
	// rejections limits the warnings about failed handshakes.
	rejections rate.Sometimes
}

// NewFork returns a fork of l, which must come from Set.Listen.
func NewFork(l net.Listener, c ForkConfig) *Fork {
	return &Fork{
		listener: l, config: c, tls: forkingConfig(&c),
		grpc: make(chan net.Conn), http: make(chan net.Conn), done: make(chan struct{}),
		rejections: rate.Sometimes{Interval: rejectionLogInterval},
	}
}

// GRPC returns the listener for a gRPC server, which must use Credentials. Closing it closes the fork.
func (f *Fork) GRPC() net.Listener { return &branch{f, f.grpc} }

// HTTP returns the listener for an HTTP server, which must use WithTLS and RestoreTLS. Closing it closes the fork.
func (f *Fork) HTTP() net.Listener { return &branch{f, f.http} }

// Run accepts connections until the listener fails or is closed. It returns when
// the last handshake has ended.
func (f *Fork) Run() error {
	handshakes := lifetime.New(context.Background())
	defer handshakes.Stop()
	defer func() { _ = f.close() }()
	for {
		raw, err := f.listener.Accept()
		if err != nil {
			return err
		}
		handshakes.Go(func(ctx context.Context) { f.handshake(ctx, raw) })
	}
}

// handshake performs the TLS handshake and passes the connection to its server.
func (f *Fork) handshake(ctx context.Context, raw net.Conn) {
	secure := tls.Server(raw, f.tls)
	bounded, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := secure.HandshakeContext(bounded); err != nil {
		f.logFailure(bounded, raw.RemoteAddr(), err)
		_ = raw.Close()
		return
	}
	to, served := (chan<- net.Conn)(f.http), net.Conn(secure)
	if c, ok := raw.(*Conn); ok && c.onlyHTTP2 && f.config.GRPC && f.config.HTTP {
		stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
		sniffed, grpc, err := sniff(secure, &f.config)
		stop()
		if err != nil {
			_ = raw.Close()
			return
		}
		served = sniffed
		if grpc {
			to = f.grpc
		}
	}
	if !f.config.HTTP {
		to = f.grpc
	}
	select {
	case to <- served:
	case <-f.done:
		_ = raw.Close()
	}
}

// logFailure logs a failed handshake at debug level, and a sample of them as warnings. A TCP health check
// or a shutdown causes no warning.
func (f *Fork) logFailure(ctx context.Context, client net.Addr, err error) {
	attrs := []slog.Attr{slog.String("client", client.String()), slog.Any("error", err)}
	f.config.Log.LogAttrs(ctx, slog.LevelDebug, "a TLS handshake failed", attrs...)
	if ctx.Err() != nil || errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.ECONNRESET) {
		return
	}
	f.rejections.Do(func() {
		f.config.Log.LogAttrs(ctx, slog.LevelWarn, "rejected a client's TLS connection; check its certificate and TLS settings", attrs...)
	})
}

func (f *Fork) close() error {
	var err error
	f.once.Do(func() {
		close(f.done)
		err = f.listener.Close()
	})
	return err
}

// branch is the listener of one server of a fork. Closing it closes the fork.
type branch struct {
	fork  *Fork
	conns <-chan net.Conn
}

// Accept waits for a connection.
func (b *branch) Accept() (net.Conn, error) {
	select {
	case c := <-b.conns:
		return c, nil
	case <-b.fork.done:
		return nil, net.ErrClosed
	}
}

// Close closes the fork.
func (b *branch) Close() error { return b.fork.close() }

// Addr returns the address that the fork accepts on.
func (b *branch) Addr() net.Addr { return b.fork.listener.Addr() }

// Credentials returns the transport credentials for a gRPC server that serves plaintext connections and those of a Fork.
func Credentials() credentials.TransportCredentials {
	return peerCredentials{insecure.NewCredentials()}
}

// peerCredentials gives gRPC the client certificates of a connection whose TLS handshake is already complete.
type peerCredentials struct {
	credentials.TransportCredentials
}

// ServerHandshake returns the connection unchanged, with its TLS state if it has one.
func (p peerCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	var state tls.ConnectionState
	switch c := raw.(type) {
	case *tls.Conn:
		state = c.ConnectionState()
	case *replayed:
		state = c.state
	default:
		return p.TransportCredentials.ServerHandshake(raw)
	}
	return raw, credentials.TLSInfo{
		State:         state,
		SecurityLevel: credentials.PrivacyAndIntegrity,
	}, nil
}

// Clone returns credentials like p.
func (p peerCredentials) Clone() credentials.TransportCredentials {
	return peerCredentials{p.TransportCredentials.Clone()}
}
