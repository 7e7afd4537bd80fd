// Package addresses connects gRPC clients to the addresses of a host name. TLS still verifies the name.
package addresses

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// addressTimeout bounds the dial of an address if the name has further ones.
const addressTimeout = 2 * time.Second

// Rotate returns a dialer that starts each connection at the next address of the endpoint's name.
func Rotate() grpc.DialOption { return rotateAmong(net.DefaultResolver.LookupHost, rand.N(1<<16)) }

// Only returns a dialer that connects to one IP address instead of the endpoint's host. With "", it is like Rotate.
func Only(address string) grpc.DialOption {
	if address == "" {
		return Rotate()
	}
	return rotateAmong(func(context.Context, string) ([]string, error) { return []string{address}, nil }, 0)
}

// rotateAmong is like Rotate with another resolver. The first connection starts at the address with the index offset.
func rotateAmong(lookup func(context.Context, string) ([]string, error), offset int) grpc.DialOption {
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
