package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// Of a name's three addresses, one accepts connections and stays silent, and one refuses them.
func TestAddressRotationAndDNSOutage(t *testing.T) {
	t.Parallel()
	host, port, err := net.SplitHostPort(startCluster(t, 1)[0].addr)
	check(t, err)
	frozen, err := net.Listen("tcp", "127.0.0.2:"+port)
	check(t, err)
	defer frozen.Close()
	var outage atomic.Bool
	dialer := rotateAddresses(func(context.Context, string) ([]string, error) {
		if outage.Load() {
			return nil, &net.DNSError{IsTimeout: true}
		}
		return []string{host, "127.0.0.2", "127.0.0.3"}, nil
	}, 1)
	etcd := dial(t, clientv3.Config{Endpoints: []string{"nodes.test:" + port}, DialOptions: []grpc.DialOption{dialer}})
	s := open(t, New(etcd.Client), 8*time.Second, "")
	g, err := s.Acquire(t.Context(), "a")
	check(t, err)
	outage.Store(true)
	until := time.Now().Add(s.Left() + time.Second)
	eventually(t, "a renewal", func() bool { return s.Left() > time.Until(until) })
	check(t, g.Lost())
	check(t, g.Release(t.Context()))
}

func TestAddressRotationVerifiesTheName(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.EnableHTTP2 = true
	server.StartTLS() // the certificate names example.com and the address
	defer server.Close()
	host, port, err := net.SplitHostPort(server.Listener.Addr().String())
	check(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	dialer := rotateAddresses(func(context.Context, string) ([]string, error) { return []string{host}, nil }, 0)
	for name, want := range map[string]bool{"example.com": true, "other.test": false} {
		etcd := dial(t, clientv3.Config{Endpoints: []string{name + ":" + port}, TLS: &tls.Config{RootCAs: roots}, DialOptions: []grpc.DialOption{dialer}})
		if got := (&extraConn{ClientConn: etcd.ActiveConnection()}).connect(t.Context()); got != want {
			t.Errorf("%s: connected is %t", name, got)
		}
	}
}
