package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/client/internal/login"
)

// WithCredentials returns the configuration for one etcd client that calls credentials for every login, so that its
// locks survive a password change. The callback replaces Username, Password and Token. It must be safe for concurrent
// use and return when its context ends, which happens after ten seconds.
//
// If the callback fails or is slow, the last credentials that worked stand in until it has a result. If the password is
// wrong, Open fails, but existing sessions, Lead and Observe retry.
func WithCredentials(config clientv3.Config, credentials func(context.Context) (user, password string, err error)) clientv3.Config {
	l := login.New(credentials)
	config.Username, config.Password, config.Token = "", "", ""
	config.DialOptions = append(slices.Clip(config.DialOptions), grpc.WithChainUnaryInterceptor(l.Unary), grpc.WithChainStreamInterceptor(l.Stream))
	return config
}

// loginPause is the time between a helper's failed login and its next attempt.
const loginPause = time.Second

// retryLogin pauses and returns true if err is a failed login of a client whose credentials have worked before.
func (c *Client) retryLogin(ctx context.Context, err error) bool {
	err = rpctypes.Error(err)
	failed := errors.Is(err, rpctypes.ErrAuthFailed) || errors.Is(err, rpctypes.ErrInvalidAuthToken) || errors.Is(err, rpctypes.ErrAuthOldRevision)
	if !failed || !c.conns.reached.Load() {
		return false
	}
	_ = sleep(ctx, loginPause) // the next attempt reports an ended context
	return true
}
