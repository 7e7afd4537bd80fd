package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/internal/client/addresses"
)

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
	dialer := addresses.RotateAmong(func(context.Context, string) ([]string, error) { return []string{host}, nil }, 0)
	for name, want := range map[string]bool{"example.com": true, "other.test": false} {
		etcd := dial(t, clientv3.Config{Endpoints: []string{name + ":" + port}, TLS: &tls.Config{RootCAs: roots}, DialOptions: []grpc.DialOption{dialer}})
		if got := (&extraConn{ClientConn: etcd.ActiveConnection()}).connect(t.Context()); got != want {
			t.Errorf("%s: connected is %t", name, got)
		}
	}
}
