//go:build integration

package clients

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/fence"
)

// bounded returns a context that ends a test's waits if they hang.
func (l *locks) bounded() context.Context {
	ctx, cancel := context.WithTimeout(l.Context(), harness.LongWait)
	l.Cleanup(cancel)
	return ctx
}

func (l *locks) wantError(what string, err, want error) {
	l.Helper()
	if !errors.Is(err, want) {
		l.Fatalf("%s: got %v, want %v", what, err, want)
	}
}

func (l *locks) wantLeases(n int) {
	l.Helper()
	if got := len(must(l.etcd.Leases(l.Context())).Leases); got != n {
		l.Fatalf("%d leases remain, want %d", got, n)
	}
}

func TestLockClientLeadCampaignsAgain(t *testing.T) {
	t.Parallel()
	type key struct{}
	onBoth(t, func(l *locks) {
		failure := errors.New("the work failed")
		var tokens []fence.Token
		err := l.c.Lead(context.WithValue(l.bounded(), key{}, "value"), l.name, "me", time.Hour, func(ctx context.Context, token fence.Token) error {
			leader := must(l.c.Leader(ctx, l.name))
			if leader.Token != token || leader.Value != "me" || ctx.Value(key{}) != "value" {
				l.Errorf("leading with token %d and context value %v, but the leader is %+v", token, ctx.Value(key{}), leader)
			}
			switch tokens = append(tokens, token); len(tokens) {
			case 1:
				must(l.etcd.Delete(l.Context(), leader.Key))
			case 2:
				must(l.etcd.Revoke(l.Context(), clientv3.LeaseID(must(l.etcd.Get(ctx, leader.Key)).Kvs[0].Lease)))
			default:
				return failure
			}
			<-ctx.Done()
			l.wantError("the cause", context.Cause(ctx), client.ErrTaken)
			return ctx.Err()
		})
		l.wantError("Lead", err, failure)
		if len(tokens) != 3 || tokens[0] >= tokens[1] || tokens[1] >= tokens[2] {
			l.Errorf("the tokens are %v, want three that grow", tokens)
		}
		l.wantLeases(0)
	})
}

func TestLockClientLeadsUntilWorkReturns(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		ctx, cancel := context.WithCancel(l.bounded())
		defer cancel()
		rival := make(chan error, 1)
		err := l.c.Lead(ctx, l.name, "me", time.Hour, func(ctx context.Context, _ fence.Token) error {
			s := l.open()
			go func() { _, err := s.Campaign(l.bounded(), l.name, "rival"); rival <- err }()
			l.queued(2)
			cancel()
			<-ctx.Done()
			harness.Still(l.T, "the rival leads before the work has returned", rival)
			return nil
		})
		l.wantError("Lead", err, context.Canceled)
		l.wantError("the rival", <-rival, nil)
	})
}

func TestLockClientReturnsPermanentErrors(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		ctx := l.bounded()
		never := func(context.Context, fence.Token) error { return errors.New("the work ran") }
		l.wantError("no name", l.c.Lead(ctx, "", "me", time.Hour, never), client.ErrOption)
		l.wantError("no TTL", l.c.Lead(ctx, l.name, "me", 0, never), client.ErrOption)
		must(l.etcd.UserAdd(ctx, "root", "secret"))
		must(l.etcd.UserGrantRole(ctx, "root", "root"))
		must(l.etcd.UserAdd(ctx, "nobody", "secret"))
		must(l.etcd.AuthEnable(ctx))
		etcd := must(clientv3.New(clientv3.Config{Endpoints: l.etcd.Endpoints(), Username: "nobody", Password: "secret", Logger: zap.NewNop()}))
		defer etcd.Close()
		c := client.New(etcd)
		if err := c.Lead(ctx, l.name, "me", time.Hour, never); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			l.Errorf("Lead without a permission: %v", err)
		}
		next, stop := iter.Pull2(c.Observe(ctx, l.name))
		defer stop()
		_, err, _ := next()
		l.wantError("Observe", err, rpctypes.ErrPermissionDenied)
	})
}

func TestLockClientObserve(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		ctx := l.bounded()
		next, stop := iter.Pull2(l.c.Observe(ctx, l.name))
		defer stop()
		want := func(want client.Leader) {
			l.Helper()
			if got, err, _ := next(); got != want || err != nil {
				l.Fatalf("observed %+v, %v; want %+v", got, err, want)
			}
		}
		want(client.Leader{})
		_, err := l.c.Leader(ctx, l.name)
		l.wantError("Leader", err, client.ErrNoLeader)

		session := must(concurrency.NewSession(l.etcd))
		defer session.Close()
		election := concurrency.NewElection(session, l.name)
		must(0, election.Campaign(ctx, "a"))
		leader := client.Leader{Key: election.Key(), Value: "a", Token: fence.Token(election.Rev())}
		want(leader)

		// Neither a new candidate nor an unchanged value is a change.
		s, elected := l.open(), make(chan *client.Grant, 1)
		go func() { g, _ := s.Campaign(ctx, l.name, "c"); elected <- g }()
		l.queued(2)
		must(0, election.Proclaim(ctx, "a"))
		proclaimed := make(chan error, 1)
		time.AfterFunc(100*time.Millisecond, func() { proclaimed <- election.Proclaim(ctx, "b") })
		leader.Value = "b"
		want(leader)
		must(0, <-proclaimed)

		must(0, election.Resign(ctx))
		g := l.granted(elected)
		want(client.Leader{Key: g.Key(), Value: "c", Token: g.Token()})
		l.release(g)
		want(client.Leader{})

		must(0, l.c.Close(ctx))
		_, err, _ = next()
		l.wantError("Observe after Close", err, client.ErrClosed)
	})
}

func TestLockClientCloseWithEndedContext(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		ended, cancel := context.WithCancel(l.Context())
		cancel()
		s := must(l.c.Open(l.Context(), time.Hour))
		l.acquire(s)
		_ = s.Close(ended) // on a slow machine, the revocation ends in the background
		l.queued(0)

		g := l.acquire(must(l.c.Open(l.Context(), time.Hour)))
		must(0, l.c.Close(l.Context()))
		l.wantError("the grant", g.Lost(), client.ErrClosed)
		l.queued(1)
		must(0, g.Release(l.Context()))
		l.queued(0)
		_, err := l.c.Open(l.Context(), time.Hour)
		l.wantError("Open after Close", err, client.ErrClosed)
	})
}
