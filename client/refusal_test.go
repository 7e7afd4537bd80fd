package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// startGuarded starts a node on which the user "u" with the password and role "u" may use the keys that start with "a".
func startGuarded(t *testing.T) (_ *testNode, admin *clientv3.Client) {
	t.Helper()
	node, ctx := startCluster(t, 1)[0], t.Context()
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	admin = dial(t, clientv3.Config{}, node).Client
	for _, name := range []string{"root", "u"} {
		must(admin.UserAdd(ctx, name, name))
		must(admin.RoleAdd(ctx, name))
		must(admin.UserGrantRole(ctx, name, name))
	}
	must(admin.RoleGrantPermission(ctx, "u", "a", "b", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(admin.AuthEnable(ctx))
	return node, dial(t, clientv3.Config{Username: "root", Password: "root"}, node).Client
}

func TestHolderWithoutPermissionNoticesAForceRelease(t *testing.T) {
	t.Parallel()
	node, admin := startGuarded(t)
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	etcd := dial(t, clientv3.Config{Username: "u", Password: "u"}, node)
	g, err := open(t, New(etcd.Client), longTTL, "").Acquire(t.Context(), "a")
	check(t, err)
	eventually(t, "a monitor", func() bool {
		etcd.mu.Lock()
		defer etcd.mu.Unlock()
		for c := range etcd.waiting {
			if c.method == "Monitor" {
				return true
			}
		}
		return false
	})
	must(admin.UserRevokeRole(t.Context(), "u", "u"))
	must(admin.Delete(t.Context(), g.Key()))
	eventually(t, "the loss notice", func() bool { return g.Lost() != nil })
	wantError(t, g.Lost(), ErrTaken)
}

func TestHelpersOutlastFailedLogins(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]clientv3.Config{
		"password": {Username: "u", Password: "u"},
		"callback": WithCredentials(clientv3.Config{}, func(context.Context) (string, string, error) { return "u", "u", nil }),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node, admin := startGuarded(t)
			must := func(_ any, err error) { t.Helper(); check(t, err) }
			var failures atomic.Int64
			config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(
				func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
					err := invoke(ctx, method, req, resp, cc, opts...)
					if method == pb.Auth_Authenticate_FullMethodName && errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
						failures.Add(1)
					}
					return err
				}))
			c := New(dial(t, config, node).Client)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			must(c.Holders(ctx, "a"))
			must(admin.UserChangePassword(ctx, "u", "other"))
			candidate, observed := c.Elect("a", "", 0, nil), make(chan error, 1)
			defer candidate.Close()
			go c.Observe(ctx, "a")(func(_ Leader, err error) bool { observed <- err; return false })
			eventually(t, "failed logins", func() bool { return failures.Load() > 5 || candidate.Err() != nil })
			must(admin.UserChangePassword(ctx, "u", "u"))
			must(candidate.Wait(ctx))
			check(t, <-observed)
		})
	}
}

func TestWaitingCandidateWithAStalePasswordMakesWay(t *testing.T) {
	t.Parallel()
	node, admin := startGuarded(t)
	ctx, healthy := minuteContext(t), New(admin)
	leader := healthy.Elect("a", "healthy", longTTL, nil)
	defer leader.Close()
	_, err := leader.Wait(ctx)
	check(t, err)
	config := WithCredentials(clientv3.Config{}, func(context.Context) (string, string, error) { return "u", "u", nil })
	waiter := New(dial(t, config, node).Client).Elect("a", "stale", 2*time.Second, nil)
	defer waiter.Close()
	awaitKeys(t, healthy, "a", 2)
	_, err = admin.UserChangePassword(ctx, "u", "other")
	check(t, err)
	leader.StepDown()
	_, err = leader.Wait(ctx)
	check(t, errors.Join(err, waiter.Err()))
}
