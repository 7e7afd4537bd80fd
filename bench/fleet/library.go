package main

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

// session is a session with a long hold.
type session struct {
	// cycle acquires and releases a lock.
	cycle func(ctx context.Context, name string) error
	// lost is closed when the long hold ends.
	lost  <-chan struct{}
	close func()
	// left returns the time until the lease can expire. It is nil for Mutex and Do.
	left func() time.Duration
}

// An opener opens a session and acquires the lock named hold.
type opener func(ctx context.Context, ttl time.Duration, hold string) (*session, error)

// A library connects a service. The caller closes the etcd client.
type library func(ctx context.Context, c *cluster, service int) (*clientv3.Client, opener, error)

var libraries = map[string]library{
	"dial":   withDial(goClient),
	"do":     withDial(goBlocks),
	"client": withClientv3(func(etcd *clientv3.Client) opener { return goClient(client.New(etcd)) }),
	"mutex":  withClientv3(mutex),
}

func withDial(wrap func(*client.Client) opener) library {
	return func(_ context.Context, c *cluster, service int) (*clientv3.Client, opener, error) {
		locks, err := client.Dial(c.dialConfig(service))
		if err != nil {
			return nil, nil, err
		}
		return locks.Etcd(), wrap(locks), nil
	}
}

func withClientv3(wrap func(*clientv3.Client) opener) library {
	return func(ctx context.Context, c *cluster, service int) (*clientv3.Client, opener, error) {
		etcd, err := c.dial(ctx, service)
		if err != nil {
			return nil, nil, err
		}
		return etcd, wrap(etcd), nil
	}
}

func goClient(locks *client.Client) opener {
	return func(ctx context.Context, ttl time.Duration, hold string) (*session, error) {
		s, err := locks.Open(ctx, ttl)
		if err != nil {
			return nil, err
		}
		closeSession := func() { _ = s.Close(ctx) }
		held, err := s.Acquire(ctx, hold)
		if err != nil {
			closeSession()
			return nil, err
		}
		return &session{lost: held.Context().Done(), left: s.Left, close: closeSession, cycle: func(ctx context.Context, name string) error {
			g, err := s.Acquire(ctx, name)
			if err != nil {
				return err
			}
			return g.Release(ctx)
		}}, nil
	}
}

// goBlocks takes every lock with Do, and so leaves the sessions to the client.
func goBlocks(locks *client.Client) opener {
	return func(ctx context.Context, ttl time.Duration, hold string) (*session, error) {
		holding, release := context.WithCancel(ctx)
		held, failed := make(chan context.Context), make(chan error, 1)
		go func() {
			failed <- locks.Do(holding, hold, func(ctx context.Context, _ fence.Token) error {
				held <- ctx
				<-ctx.Done()
				return nil
			}, client.TTL(ttl))
		}()
		select {
		case err := <-failed:
			release()
			return nil, err
		case work := <-held:
			return &session{lost: work.Done(), close: release, cycle: func(ctx context.Context, name string) error {
				return locks.Do(ctx, name, func(context.Context, fence.Token) error { return nil }, client.TTL(ttl))
			}}, nil
		}
	}
}

func mutex(etcd *clientv3.Client) opener {
	return func(ctx context.Context, ttl time.Duration, hold string) (*session, error) {
		s, err := concurrency.NewSession(etcd, concurrency.WithTTL(int(ttl.Seconds())))
		if err != nil {
			return nil, err
		}
		closeSession := func() { _ = s.Close() }
		if err := concurrency.NewMutex(s, hold).Lock(ctx); err != nil {
			closeSession()
			return nil, err
		}
		return &session{lost: s.Done(), close: closeSession, cycle: func(ctx context.Context, name string) error {
			m := concurrency.NewMutex(s, name)
			if err := m.Lock(ctx); err != nil {
				return err
			}
			return m.Unlock(ctx)
		}}, nil
	}
}
