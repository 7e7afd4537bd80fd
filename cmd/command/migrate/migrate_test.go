package migrate

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/latchkeytest"
)

type fixture struct {
	*latchkeytest.Server

	t    *testing.T
	m    *migration
	said []string
}

func newFixture(t *testing.T, s *latchkeytest.Server) *fixture {
	t.Helper()
	c := Config{Client: s.Client, Timeout: time.Minute, ToEtcd: true, Path: filepath.Join(t.TempDir(), "db"), Probe: Probe}
	c.Say, c.Progress = func(string) {}, func(string) {}
	return &fixture{Server: s, t: t, m: &migration{Config: c, keeper: newKeeper(s.Client)}}
}

func (f *fixture) must(_ any, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) hold(value string, ttl int64) clientv3.LeaseID {
	lease, err := f.Client.Grant(f.t.Context(), ttl)
	f.must(lease, err)
	f.must(f.Client.Put(f.t.Context(), "lock/1", value, clientv3.WithLease(lease.ID)))
	return lease.ID
}

func alwaysClosed(context.Context, string) Port { return Closed }

// files lists the snapshot's directory.
func (f *fixture) files() (names []string) {
	entries, _ := os.ReadDir(filepath.Dir(f.m.Path))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// run migrates, and calls saved when the snapshot exists. It checks that the snapshot is never deleted,
// that only a success leaves it under its name, and that no other file remains.
func (f *fixture) run(ctx context.Context, saved func()) error {
	want := slices.DeleteFunc(f.files(), func(name string) bool { return name == "db.migrate-lock" })
	f.m.Say = func(text string) {
		f.said = append(f.said, text)
		if strings.HasPrefix(text, "frozen at") {
			want = append(want, "")
			saved()
		}
	}
	err := Run(ctx, f.m.Config)
	if left := f.files(); len(left) != len(want) || slices.Contains(left, "db") != (err == nil) {
		f.t.Errorf("files after result %v: %v", err, left)
	}
	return err
}

func (f *fixture) timesSaid(text string) int { return strings.Count(strings.Join(f.said, "\n"), text) }

func (f *fixture) isFrozen() bool {
	_, err := f.Client.Put(f.t.Context(), "probe", "")
	return errors.Is(err, rpctypes.ErrCorrupt)
}

// intercept gives the command its own client, whose unary requests fail if before does.
func (f *fixture) intercept(before func(request any) error, more ...grpc.DialOption) {
	hook := func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if err := before(req); err != nil {
			return err
		}
		return invoke(ctx, method, req, resp, conn, opts...)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: f.Client.Endpoints(), Logger: zap.NewNop(), DialOptions: append(more, grpc.WithChainUnaryInterceptor(hook))})
	f.must(client, err)
	f.t.Cleanup(func() { _ = client.Close() })
	f.m.Client = client
}

func freezes(request any) bool {
	r, ok := request.(*pb.AlarmRequest)
	return ok && r.Action == pb.AlarmRequest_ACTIVATE
}

func TestLockAcquiredJustBeforeTheFreezeThaws(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.intercept(func(request any) error {
		if freezes(request) {
			f.hold(queue.ValuePrefix+"{}", 600)
		}
		return nil
	})
	if err := f.run(t.Context(), f.Stop); err == nil || !strings.Contains(err.Error(), "lock API") || f.isFrozen() {
		t.Errorf("got %v, or the cluster is frozen", err)
	}
}

func TestWarnsOnceWithoutAuthStatus(t *testing.T) {
	t.Parallel()
	for want, code := range []codes.Code{codes.OK, codes.Unimplemented} {
		f := newFixture(t, latchkeytest.Start(t))
		f.intercept(func(request any) error {
			if _, ok := request.(*pb.AuthStatusRequest); ok {
				return status.Error(code, "")
			}
			return nil
		})
		warnings := 0
		f.m.Say = func(text string) { warnings += strings.Count(text, "users or roles") }
		f.m.Probe = alwaysClosed
		if f.must(nil, Run(t.Context(), f.m.Config)); warnings != want {
			t.Errorf("%d warnings if AuthStatus returns %v", warnings, code)
		}
	}
}

func TestNoLeaseExpiresDuringTheFreeze(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.hold("", 5)
	f.must(nil, f.run(t.Context(), func() {
		ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
		defer cancel()
		if resp := <-f.Client.Watch(ctx, "lock/1"); len(resp.Events) > 0 {
			t.Error("the abandoned lock expired after the snapshot")
		}
		f.Stop()
	}))
}

func TestUnconfirmedLeaseFails(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.hold("", 3)
	err := f.run(t.Context(), func() {
		f.Stop()
		<-time.After(3 * time.Second) // as if a member had run on, out of the command's reach
	})
	if err == nil || !strings.Contains(err.Error(), "may have expired") {
		t.Errorf("got %v", err)
	}
}

func TestChangeAfterTheSnapshotFails(t *testing.T) {
	slip := func(op clientv3.Op) func(*fixture) {
		return func(f *fixture) {
			f.must(nil, f.m.thaw(t.Context()))
			f.must(f.Client.Do(t.Context(), op))
			f.must(f.m.alarm(t.Context(), f.Client.ActiveConnection(), pb.AlarmRequest_ACTIVATE))
		}
	}
	for name, change := range map[string]func(*fixture){
		"put":    slip(clientv3.OpPut("lock/1", "new")),
		"delete": slip(clientv3.OpDelete("lock/1")),
		"role":   func(f *fixture) { f.must(f.Client.RoleAdd(t.Context(), "new")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, latchkeytest.Start(t, "--initial-splits=a"))
			f.hold("", 600)
			if err := f.run(t.Context(), func() { change(f) }); !errors.Is(err, errChanged) {
				t.Errorf("got %v", err)
			}
			f.must(nil, f.run(t.Context(), f.Stop))
		})
	}
}

func TestRefusalLeavesTheClusterAsItWas(t *testing.T) {
	for text, prepare := range map[string]func(*fixture){
		"--to names":       func(f *fixture) { f.m.ToEtcd = false },
		"lock API":         func(f *fixture) { f.hold(queue.ValuePrefix+"{}", 600) },
		"no such file":     func(f *fixture) { f.m.Path += "/missing/db" },
		"repeats a member": func(f *fixture) { f.Client.SetEndpoints(f.Endpoint, f.URL) },
		"lacks member":     func(f *fixture) { f.must(f.Client.MemberAddAsLearner(t.Context(), []string{f.URL})) },
		"CORRUPT": func(f *fixture) {
			f.must(pb.NewMaintenanceClient(f.Client.ActiveConnection()).Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT}))
		},
	} {
		t.Run(text, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, latchkeytest.Start(t, "--initial-cluster-token=0123456789abcdef0123456789abcdef"))
			prepare(f)
			was := f.isFrozen()
			f.intercept(func(request any) error {
				if freezes(request) {
					t.Error("the command froze the cluster")
				}
				return nil
			})
			if err := f.run(t.Context(), f.Stop); err == nil || !strings.Contains(err.Error(), text) || f.isFrozen() != was {
				t.Errorf("got %v, or the alarms changed", err)
			}
		})
	}
}

func TestClusterStaysFrozenOnceASnapshotExisted(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	interrupted := f.run(ctx, cancel)
	f.m.ToEtcd = false
	if failed := f.run(t.Context(), nil); interrupted == nil || failed == nil || !f.isFrozen() {
		t.Errorf("the cluster accepts writes, or a run succeeded: %v, %v", interrupted, failed)
	}
}

func TestSecondRunWithTheSameFileFails(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.must(nil, os.WriteFile(f.m.Path+".migrate-lock", nil, 0o600)) // from a killed run
	second := f.m.Config
	second.Probe = alwaysClosed
	f.intercept(func(request any) error {
		for i := 0; i < 2 && freezes(request); i++ { // a rejected run must leave the lock in place
			if err := Run(t.Context(), second); err == nil || !strings.Contains(err.Error(), "another latchkey migrate") || f.isFrozen() {
				t.Errorf("got %v, or the cluster is frozen", err)
			}
		}
		return nil
	})
	f.must(nil, f.run(t.Context(), f.Stop))
}

func TestSilentMemberIsNamed(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.intercept(func(request any) error {
		if _, ok := request.(*pb.StatusRequest); ok {
			return status.Error(codes.Unavailable, "connection refused")
		}
		return nil
	})
	if err := f.run(t.Context(), f.Stop); err == nil || !strings.Contains(err.Error(), f.Endpoint+" does not respond") {
		t.Errorf("got %v", err)
	}
}

func TestMinimumHoldIsRefusedAndNotRenewed(t *testing.T) {
	t.Parallel()
	f, ctx, id := newFixture(t, latchkeytest.Start(t)), t.Context(), keys.CountdownNear(1)
	f.must(pb.NewLeaseClient(f.Client.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 600}))
	lease, hold := clientv3.WithLease(clientv3.LeaseID(id)), queue.Entry{Auxiliary: true}
	f.must(f.Client.Put(ctx, "lock/1", string(hold.Value()), lease))
	defer f.m.keeper.close()
	if f.must(nil, f.m.adoptLeases(ctx)); len(f.m.keeper.leases) > 0 {
		t.Errorf("renewals: %v", f.m.keeper.leases)
	}
	if err := f.run(ctx, f.Stop); err == nil || !strings.Contains(err.Error(), "minimum hold") || f.isFrozen() {
		t.Errorf("got %v, or the cluster is frozen", err)
	}

	// An application can choose the same ID. A frozen cluster gets no trial snapshot that would show that.
	f.must(f.Client.Put(ctx, "lock/1", "", lease))
	f.must(f.m.alarm(ctx, f.Client.ActiveConnection(), pb.AlarmRequest_ACTIVATE))
	f.must(nil, f.run(ctx, f.Stop))
}
