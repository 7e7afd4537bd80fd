package client

import (
	"context"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/client/internal/login"
)

// WithCredentials returns the configuration for one etcd client that calls credentials for every login, so that its
// locks survive a password change. The callback replaces Username, Password and Token. It must be safe for concurrent
// use and return when its context ends, which happens after ten seconds.
//
// If the callback fails or returns a wrong password, Open fails, but existing sessions retry while their leases last.
func WithCredentials(config clientv3.Config, credentials func(context.Context) (user, password string, err error)) clientv3.Config {
	l := login.New(credentials)
	config.Username, config.Password, config.Token = "", "", ""
	config.DialOptions = append(slices.Clip(config.DialOptions), grpc.WithChainUnaryInterceptor(l.Unary), grpc.WithChainStreamInterceptor(l.Stream))
	return config
}
