package client

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// addressTimeout bounds the dial of an address if the name has further ones.
const addressTimeout = 2 * time.Second

// WithAddressRotation returns the configuration for an etcd client whose endpoints are names with several addresses,
// such as a headless Kubernetes Service. Each new connection starts at the name's next address. gRPC's own dialer
// always starts at the first, so it never leaves a frozen or partitioned node that still accepts connections.
//
// TLS still verifies the name. The configuration replaces any other dialer, and ignores HTTPS_PROXY.
func WithAddressRotation(config clientv3.Config) clientv3.Config {
	config.DialOptions = append(slices.Clip(config.DialOptions), rotateAddresses(net.DefaultResolver.LookupHost, rand.N(1<<16)))
	return config
}

func rotateAddresses(lookup func(context.Context, string) ([]string, error), offset int) grpc.DialOption {
	return grpc.WithContextDialer((&rotation{lookup: lookup, dials: make(map[string]int), offset: offset}).dial)
}

type rotation struct {
	lookup func(ctx context.Context, host string) ([]string, error)
	// offset spreads the first connections of many clients over the addresses.
	offset int

	mu sync.Mutex
	// dials counts the dials of each endpoint. Protected by mu.
	dials map[string]int
}

func (r *rotation) dial(ctx context.Context, endpoint string) (conn net.Conn, _ error) {
	if path, ok := strings.CutPrefix(endpoint, "unix:"); ok {
		return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(path, "//"))
	}
	host, port, err := net.SplitHostPort(endpoint)
	if err != nil {
		return nil, err
	}
	addrs, err := r.lookup(ctx, host)
	if err != nil {
		return nil, err
	}
	slices.Sort(addrs) // a DNS server's own rotation could cancel this one out
	r.mu.Lock()
	first := r.offset + r.dials[endpoint]
	r.dials[endpoint]++
	r.mu.Unlock()
	for i := range addrs {
		var dialer net.Dialer
		if i < len(addrs)-1 {
			dialer.Timeout = addressTimeout
		}
		if conn, err = dialer.DialContext(ctx, "tcp", net.JoinHostPort(addrs[(first+i)%len(addrs)], port)); err == nil {
			break
		}
	}
	return conn, err
}
