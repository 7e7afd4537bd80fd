//go:build integration

package node

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/auth/logins"
)

const (
	annPassword = "ann-password"
	// holderLease is the lease of the holder of the lock a.
	holderLease = 0xff
)

// permitted is a guarded node at which ann has the roles a and b, for the keys under a/ and b/.
type permitted struct {
	*guarded

	root  *grpc.ClientConn
	users pb.AuthClient
}

func startPermitted(t *testing.T, flags ...string) *permitted {
	t.Helper()
	p := &permitted{guarded: startGuarded(t, flags...)}
	p.root = p.dial("root")
	p.users = pb.NewAuthClient(p.root)
	for _, role := range []string{"a", "b"} {
		keys := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte(role + "/"), RangeEnd: []byte(role + "0")}
		p.must(p.users.RoleAdd(t.Context(), &pb.AuthRoleAddRequest{Name: role}))
		p.must(p.users.RoleGrantPermission(t.Context(), &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: keys}))
		p.must(p.users.UserGrantRole(t.Context(), &pb.AuthUserGrantRoleRequest{User: "ann", Role: role}))
	}
	return p
}

func (p *permitted) must(_ any, err error) {
	p.t.Helper()
	check(p.t, err)
}

func (p *permitted) put(key, value string) {
	p.t.Helper()
	p.must(pb.NewKVClient(p.root).Put(p.t.Context(), &pb.PutRequest{Key: []byte(key), Value: []byte(value)}))
}

// enqueue writes a lease's entry in the queue of the lock a.
func (p *permitted) enqueue(lease int64, value string) {
	p.t.Helper()
	_, _ = pb.NewLeaseClient(p.root).LeaseGrant(p.t.Context(), &pb.LeaseGrantRequest{ID: lease, TTL: 600}) // it may exist
	p.must(pb.NewKVClient(p.root).Put(p.t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "a/%x", lease), Value: []byte(value), Lease: lease}))
}

func (p *permitted) revoke(role string) {
	p.t.Helper()
	p.must(p.users.UserRevokeRole(p.t.Context(), &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: role}))
}

func (p *permitted) setPassword(password string) {
	p.t.Helper()
	p.must(p.users.UserChangePassword(p.t.Context(), &pb.AuthUserChangePasswordRequest{Name: "ann", Password: password}))
}

func (p *permitted) deleteAnn() {
	p.t.Helper()
	p.must(p.users.UserDelete(p.t.Context(), &pb.AuthUserDeleteRequest{Name: "ann"}))
}

// outdateTokens expires the first simple token, and outdates all JWTs by an unrelated change.
func (p *permitted) outdateTokens() {
	p.t.Helper()
	check(p.t, p.node.cluster.ReportTokens(p.t.Context(), logins.Report{Expired: []uint64{1}}))
	p.must(p.users.RoleAdd(p.t.Context(), &pb.AuthRoleAddRequest{Name: "unrelated"}))
}

// caller is a client of a permitted node. Its context ends early enough to fail a test that waits in vain.
type caller struct {
	ctx   context.Context
	conn  *grpc.ClientConn
	token string
	// url is empty if the credential does not work over HTTP.
	url string
}

// anonymous connects without credentials. Its small window makes a large stream wait for its reader.
func (p *permitted) anonymous() *caller {
	p.t.Helper()
	conn, err := grpc.NewClient(p.plain, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(1<<16))
	check(p.t, err)
	p.t.Cleanup(func() { conn.Close() })
	ctx, cancel := context.WithTimeout(p.t.Context(), 20*time.Second)
	p.t.Cleanup(cancel)
	return &caller{ctx: ctx, conn: conn, url: "http://" + p.plain}
}

func (p *permitted) annByToken() *caller {
	p.t.Helper()
	c := p.anonymous()
	resp, err := p.users.Authenticate(c.ctx, &pb.AuthenticateRequest{Name: "ann", Password: annPassword})
	check(p.t, err)
	c.token = resp.GetToken()
	c.ctx = metadata.AppendToOutgoingContext(c.ctx, "token", c.token)
	return c
}

func (p *permitted) annByCertificate() *caller {
	return &caller{ctx: p.anonymous().ctx, conn: p.dial("ann")}
}

// receiver returns a stream's next message as text.
type receiver func() (string, error)

func receiverOf[M interface{ String() string }](recv func() (M, error)) receiver {
	return func() (string, error) {
		m, err := recv()
		return m.String(), err
	}
}

// await reads until a message has one of the texts.
func (next receiver) await(texts ...string) error {
	for {
		message, err := next()
		if err != nil {
			return err
		}
		for _, text := range texts {
			if strings.Contains(message, text) {
				return nil
			}
		}
	}
}

func (c *caller) lines(t *testing.T, method, path, body string) receiver {
	t.Helper()
	r, err := http.NewRequestWithContext(c.ctx, method, c.url+path, strings.NewReader(body))
	check(t, err)
	if c.token != "" {
		r.Header.Set("Authorization", c.token)
	}
	resp, err := http.DefaultClient.Do(r) //nolint:bodyclose // the cleanup closes it
	check(t, err)
	t.Cleanup(func() { resp.Body.Close() })
	lines := bufio.NewReader(resp.Body)
	return func() (string, error) { return lines.ReadString('\n') }
}

// followLock opens every kind of event stream on the held lock a, and reads the first message of each.
func (c *caller) followLock(t *testing.T) map[string]receiver {
	t.Helper()
	watch, err := pb.NewWatchClient(c.conn).Watch(c.ctx)
	check(t, err)
	create := &pb.WatchCreateRequest{Key: []byte("a/"), RangeEnd: []byte("a0"), StartRevision: 1}
	check(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	observe, err := v3electionpb.NewElectionClient(c.conn).Observe(c.ctx, &v3electionpb.LeaderRequest{Name: []byte("a")})
	check(t, err)
	events, err := latchkeyv1.NewLocksClient(c.conn).Watch(c.ctx, &latchkeyv1.WatchRequest{LockKey: "a"})
	check(t, err)
	streams := map[string]receiver{"Watch": receiverOf(watch.Recv), "Observe": receiverOf(observe.Recv), "lock watch": receiverOf(events.Recv)}
	if c.url != "" {
		streams["HTTP Watch"] = c.lines(t, http.MethodPost, "/v3/watch", `{"create_request":{"key":"YS8=","range_end":"YTA="}}`)
		streams["HTTP Observe"] = c.lines(t, http.MethodPost, "/v3/election/observe", `{"name":"YQ=="}`)
		streams["HTTP lock watch"] = c.lines(t, http.MethodGet, "/api/v1/locks/a/watch", "")
	}
	for _, next := range streams {
		check(t, errorOf(next()))
	}
	return streams
}

// accessChange is a change during long calls, and whether it must end the streams and the waits for a lock.
type accessChange struct {
	make            func(*permitted)
	ends, endsWaits bool
}

// eachAccessChange runs a test for each kind of credential and change.
func eachAccessChange(t *testing.T, test func(p *permitted, c *caller, change accessChange)) {
	t.Helper()
	for _, credential := range []string{"simple", "jwt", "certificate"} {
		for name, change := range map[string]accessChange{
			"user":     {(*permitted).deleteAnn, true, true},
			"role":     {func(p *permitted) { p.revoke("a") }, true, true},
			"password": {func(p *permitted) { p.setPassword("other") }, credential != "certificate", false},
			"token":    {(*permitted).outdateTokens, false, false},
		} {
			t.Run(credential+"/"+name, func(t *testing.T) {
				t.Parallel()
				switch credential {
				case "simple":
					p := startPermitted(t, "--auth-token=simple")
					test(p, p.annByToken(), change)
				case "jwt":
					p := startPermitted(t)
					test(p, p.annByToken(), change)
				default:
					p := startPermitted(t)
					test(p, p.annByCertificate(), change)
				}
			})
		}
	}
	t.Run("auth enable", func(t *testing.T) {
		t.Parallel()
		p := startPermitted(t)
		p.must(p.users.AuthDisable(t.Context(), new(pb.AuthDisableRequest)))
		enable := func(p *permitted) { p.must(p.users.AuthEnable(t.Context(), new(pb.AuthEnableRequest))) }
		test(p, p.anonymous(), accessChange{enable, true, true})
	})
}

func TestEventStreamsEndWithThePermission(t *testing.T) {
	t.Parallel()
	eachAccessChange(t, func(p *permitted, c *caller, change accessChange) {
		t, later := p.t, []string{"5ec4e7", "YS81ZWM0ZTc="}
		p.enqueue(holderLease, "")
		streams := c.followLock(t)

		change.make(p)
		if change.ends {
			p.enqueue(holderLease, "secret")
			later = append(later, "secret", "c2VjcmV0")
		}
		p.enqueue(0x5ec4e7, "")
		p.must(pb.NewLeaseClient(p.root).LeaseRevoke(t.Context(), &pb.LeaseRevokeRequest{ID: holderLease}))
		for name, next := range streams {
			err := next.await(later...)
			if ended := err != nil; ended != change.ends || c.ctx.Err() != nil {
				t.Errorf("%s: the wait for a later event ended with %v", name, err)
			}
		}
	})
}

// No event wakes the streams or the waiters here.
func TestIdleCallsEndWithThePermission(t *testing.T) {
	t.Parallel()
	eachAccessChange(t, func(p *permitted, c *caller, change accessChange) {
		t, waits := p.t, make(chan error, 3)
		for id := range int64(cap(waits)) {
			p.must(pb.NewLeaseClient(p.root).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: id + 1, TTL: 600}))
		}
		queued := func(n int64) bool {
			resp, err := pb.NewKVClient(p.root).Range(t.Context(), &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
			return err == nil && resp.GetCount() == n
		}
		p.enqueue(holderLease, "")
		streams := c.followLock(t)
		go func() {
			waits <- errorOf(v3lockpb.NewLockClient(c.conn).Lock(c.ctx, &v3lockpb.LockRequest{Name: []byte("a"), Lease: 1}))
		}()
		go func() {
			waits <- errorOf(v3electionpb.NewElectionClient(c.conn).Campaign(c.ctx, &v3electionpb.CampaignRequest{Name: []byte("a"), Lease: 2}))
		}()
		go func() {
			waits <- errorOf(latchkeyv1.NewLocksClient(c.conn).Acquire(c.ctx, &latchkeyv1.AcquireRequest{LockKey: "a", SessionId: 3, BlockTimeMs: 300_000}))
		}()
		until(t, "three waiters", func() bool { return queued(4) })

		change.make(p)
		if change.ends {
			for name, next := range streams {
				if err := next.await(); c.ctx.Err() != nil {
					t.Errorf("%s ended with %v", name, err)
				}
			}
		} else {
			p.enqueue(holderLease, "later")
			check(t, streams["Watch"].await("later"))
		}
		if !change.endsWaits {
			if !queued(4) || len(waits) > 0 {
				t.Error("a waiter has left the queue")
			}
			return
		}
		for range cap(waits) {
			if err := <-waits; err == nil || !strings.Contains(err.Error(), "etcdserver: ") {
				t.Errorf("a wait ended with %v", err)
			}
		}
		if !queued(1) {
			t.Error("a waiter is still queued")
		}
	})
}

// A waiter keeps its position after a password change, but must not see the queue move.
func TestAcquireStreamReportsNoPositionAfterAPasswordChange(t *testing.T) {
	t.Parallel()
	p := startPermitted(t)
	p.enqueue(holderLease, "")
	p.enqueue(holderLease+1, "")
	c := p.annByToken()
	stream, err := latchkeyv1.NewLocksClient(c.conn).AcquireStream(c.ctx, &latchkeyv1.AcquireRequest{LockKey: "a", LeaseTimeMs: 600_000, BlockTimeMs: 300_000})
	check(t, err)
	p.must(stream.Recv())

	p.setPassword("other")
	p.must(pb.NewLeaseClient(p.root).LeaseRevoke(t.Context(), &pb.LeaseRevokeRequest{ID: holderLease}))
	for range 20 { // a cancellation would apply among these writes
		p.put("b/other", "")
	}
	queue, err := pb.NewKVClient(p.root).Range(t.Context(), &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
	check(t, err)
	if queue.Count != 2 {
		t.Errorf("the waiter has left the queue: %v", queue.Kvs)
	}
	p.must(pb.NewLeaseClient(p.root).LeaseRevoke(t.Context(), &pb.LeaseRevokeRequest{ID: holderLease + 1}))
	if resp, err := stream.Recv(); !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
		t.Errorf("after the change: %v, %v", resp, err)
	}
}

func TestDownloadsEndWithThePermission(t *testing.T) {
	t.Parallel()
	p := startPermitted(t, "--max-request-bytes=200000")
	p.must(p.users.UserGrantRole(t.Context(), &pb.AuthUserGrantRoleRequest{User: "ann", Role: "root"}))
	for _, key := range "0123456789" {
		p.put("c/"+string(key), strings.Repeat("v", 150_000))
	}
	c := p.annByToken()
	open := func() []receiver {
		backup, err := pb.NewMaintenanceClient(c.conn).Snapshot(c.ctx, new(pb.SnapshotRequest))
		check(t, err)
		p.must(backup.Recv())
		keys, err := pb.NewKVClient(c.conn).RangeStream(c.ctx, &pb.RangeRequest{Key: []byte("c/"), RangeEnd: []byte("c0")})
		check(t, err)
		p.must(keys.Recv())
		return []receiver{receiverOf(backup.Recv), receiverOf(keys.Recv)}
	}
	downloads := open()
	p.outdateTokens()
	for i, next := range downloads {
		if err := next.await(); !errors.Is(err, io.EOF) {
			t.Errorf("download %d ended with %v after an unrelated change", i, err)
		}
	}

	c = p.annByToken()
	downloads = open()
	p.revoke("root")
	for i, next := range downloads {
		if err := next.await(); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			t.Errorf("download %d ended with %v after the revocation", i, err)
		}
	}
}

// etcdWatches are the watches of etcd's Go client on a/k and b/k, which share a stream.
type etcdWatches struct {
	t      *testing.T
	a, b   clientv3.WatchChan
	logins atomic.Int64
}

func (p *permitted) watchWithEtcdClient() *etcdWatches {
	p.t.Helper()
	w := &etcdWatches{t: p.t}
	count := func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method == pb.Auth_Authenticate_FullMethodName {
			w.logins.Add(1)
		}
		return invoke(ctx, method, req, resp, cc, opts...)
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{p.plain}, Username: "ann", Password: annPassword, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(count)},
	})
	check(p.t, err)
	p.t.Cleanup(func() { client.Close() })
	ctx := p.anonymous().ctx
	w.a = client.Watch(ctx, "a/k")
	w.b = client.Watch(ctx, "b/k")
	w.logins.Store(0)
	return w
}

func (w *etcdWatches) wantEvent(watch clientv3.WatchChan, value string) {
	w.t.Helper()
	if resp := <-watch; len(resp.Events) != 1 || string(resp.Events[0].Kv.Value) != value {
		w.t.Fatalf("got %v and the error %v, want the value %s", resp.Events, resp.Err(), value)
	}
}

func (w *etcdWatches) wantError(watch clientv3.WatchChan, want error) {
	w.t.Helper()
	resp := <-watch
	if err := cmp.Or(resp.Err(), io.EOF); len(resp.Events) > 0 || !strings.Contains(err.Error(), want.Error()) {
		w.t.Fatalf("got %v and the error %v, want %v", resp.Events, err, want)
	}
}

func (w *etcdWatches) wantLogins(want int64) {
	w.t.Helper()
	if got := w.logins.Load(); got != want {
		w.t.Errorf("the client logged in %d times, want %d", got, want)
	}
}

func TestEtcdClientWhenAccessChanges(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(*permitted, *etcdWatches){
		"one watch after the other is forbidden": func(p *permitted, w *etcdWatches) {
			p.revoke("a")
			p.put("a/k", "secret")
			p.put("b/k", "1")
			w.wantError(w.a, io.EOF) // the client drops the reason
			w.wantEvent(w.b, "1")
			w.wantLogins(0)
			p.revoke("b")
			p.put("b/k", "secret")
			w.wantError(w.b, rpctypes.ErrPermissionDenied)
			w.wantLogins(1)
		},
		"the user is deleted": func(p *permitted, w *etcdWatches) {
			p.deleteAnn()
			p.put("a/k", "secret")
			w.wantError(w.a, rpctypes.ErrAuthFailed)
			w.wantError(w.b, rpctypes.ErrAuthFailed)
			w.wantLogins(1)
		},
		"the client has the new password": func(p *permitted, w *etcdWatches) {
			p.setPassword(annPassword)
			p.put("a/k", "1")
			p.put("b/k", "2")
			w.wantEvent(w.a, "1")
			w.wantEvent(w.b, "2")
			w.wantLogins(1)
		},
		"an unrelated change": func(p *permitted, w *etcdWatches) {
			p.outdateTokens()
			p.put("a/k", "1")
			w.wantEvent(w.a, "1")
			w.wantLogins(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := startPermitted(t)
			test(p, p.watchWithEtcdClient())
		})
	}
}
