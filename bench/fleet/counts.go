package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// counts has the expensive work of all clients.
type counts struct{ handshakes, logins atomic.Int64 }

// countHandshake is a tls.Config.VerifyConnection.
func (c *counts) countHandshake(tls.ConnectionState) error {
	c.handshakes.Add(1)
	return nil
}

// countLogin is a grpc.UnaryClientInterceptor.
func (c *counts) countLogin(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if method == pb.Auth_Authenticate_FullMethodName {
		c.logins.Add(1)
	}
	return invoke(ctx, method, req, resp, conn, opts...)
}

func (c *counts) reset() {
	c.handshakes.Store(0)
	c.logins.Store(0)
}

// per formats the counts for each of n services.
func (c *counts) per(n int) string {
	return fmt.Sprintf("handshakes=%.3f logins=%.3f", float64(c.handshakes.Load())/float64(n), float64(c.logins.Load())/float64(n))
}
