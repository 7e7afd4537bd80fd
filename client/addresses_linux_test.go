package client

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/internal/client/addresses"
)

// Of a name's three addresses, one accepts connections and stays silent, and one refuses them. Only Linux routes all of
// 127.0.0.0/8 to the loopback interface.
func TestAddressRotationAndDNSOutage(t *testing.T) {
	t.Parallel()
	host, port, err := net.SplitHostPort(startCluster(t, 1)[0].addr)
	check(t, err)
	frozen, err := net.Listen("tcp", "127.0.0.2:"+port)
	check(t, err)
	defer frozen.Close()
	var outage atomic.Bool
	dialer := addresses.RotateAmong(func(context.Context, string) ([]string, error) {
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
