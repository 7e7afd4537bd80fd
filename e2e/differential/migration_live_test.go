//go:build integration

package differential

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// holderTTL leaves a loaded machine time to start three nodes.
const holderTTL = 20

// liveMove is a cluster whose clients stay connected while it migrates.
type liveMove struct {
	t     *testing.T
	page  *harness.Page
	nodes []*harness.Started
	root  *clientv3.Client
	// token is the last one that the contenders got, and grants counts them.
	token, grants atomic.Int64
	inside        atomic.Bool
}

func (m *liveMove) must(_ any, err error) { m.t.Helper(); harness.Must(m.t, 0, err) }

func (m *liveMove) await(what string, done func() bool) {
	m.t.Helper()
	for began := time.Now(); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > harness.LongWait {
			m.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func onNode(i int, replace ...string) []string {
	return append([]string{"name=n1 host=10.0.0.1", fmt.Sprintf("name=n%d host=10.0.0.%d", i+1, i+1)}, replace...)
}

func (m *liveMove) start(block string, replace ...string) {
	m.nodes = nil
	for i := range 3 {
		m.nodes = append(m.nodes, m.page.Launch(block, onNode(i, replace...)...))
	}
}

func (m *liveMove) freeze(block, file string) *harness.Started {
	command := m.page.Launch(block)
	m.await(file, func() bool { return second(os.Stat(filepath.Join(m.page.Dir, file))) == nil })
	return command
}

// contend takes turns at a lock until ctx ends.
func (m *liveMove) contend(ctx context.Context, s *concurrency.Session) {
	for timing.Sleep(ctx, 20*time.Millisecond) {
		mutex := concurrency.NewMutex(s, "locks/busy")
		if mutex.Lock(ctx) != nil {
			continue
		}
		if m.inside.Swap(true) {
			m.t.Error("the busy lock has two holders")
		}
		if entry, err := s.Client().Get(ctx, mutex.Key()); err == nil {
			if len(entry.Kvs) != 1 || m.token.Swap(entry.Kvs[0].CreateRevision) >= entry.Kvs[0].CreateRevision {
				m.t.Errorf("the holder's entry is missing, or its token did not rise: %v", entry.Kvs)
			}
			m.grants.Add(1)
		}
		timing.Sleep(ctx, 20*time.Millisecond)
		m.inside.Store(false)
		for mutex.Unlock(ctx) != nil && ctx.Err() == nil {
			timing.Sleep(ctx, 20*time.Millisecond)
		}
	}
}

func (m *liveMove) awaitGrants() {
	from := m.grants.Load()
	m.await("grants of the busy lock", func() bool { return m.grants.Load() > from+3 })
}

// moveLive moves three members of etcd to Latchkey and back.
func moveLive(t *testing.T, page *harness.Page, hosts string) {
	t.Helper()
	m := &liveMove{t: t, page: page}
	page.AddEtcd()
	page.Run("token")
	page.Run("jwt-key")
	m.start("start-back", "jwt,priv-key=jwt.key,sign-method=HS256", "simple", "existing", "new",
		"$name.back", "$name.old --bcrypt-cost 4 --initial-advertise-peer-urls http://$host:2380 "+
			"--initial-cluster n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380")
	ctx, cancel := context.WithTimeout(t.Context(), 4*harness.LongWait)
	var contenders sync.WaitGroup
	connect := func(user string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{
			Context: ctx, Endpoints: []string{hosts + "1:2379", hosts + "2:2379", hosts + "3:2379"}, Username: user, Password: "secret", Logger: zap.NewNop(),
		})
		m.must(c, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	defer contenders.Wait()
	defer cancel()
	setup := connect("")
	for _, name := range []string{"root", "app"} {
		m.must(setup.RoleAdd(ctx, name))
		m.must(setup.RoleGrantPermission(ctx, name, "locks/", "locks0", clientv3.PermissionType(clientv3.PermReadWrite)))
		m.must(setup.UserAdd(ctx, name, "secret"))
		m.must(setup.UserGrantRole(ctx, name, name))
	}
	m.must(setup.AuthEnable(ctx))
	for _, endpoint := range setup.Endpoints() { // a member that lags would tell a client that auth is off
		c := harness.Dial(t, endpoint)
		m.await("auth", func() bool { return second(c.Authenticate(ctx, "root", "secret")) == nil })
		m.must(nil, c.Close())
	}
	page.Env = append(page.Env, "ETCDCTL_USER=root:secret")
	m.root = connect("root")
	var sessions []*concurrency.Session
	for range 3 {
		s, err := concurrency.NewSession(connect("app"), concurrency.WithTTL(holderTTL))
		sessions = append(sessions, harness.Must(t, s, err))
		contenders.Go(func() { m.contend(ctx, s) })
	}

	page.Run("start", "latchkey --name", "latchkey --validate --name")
	if out := page.Run("rehearse"); !strings.Contains(out, "leases: 3") {
		t.Errorf("the rehearsal printed: %s", out)
	}
	cancelled := m.freeze("freeze", "etcd.db")
	if page.Run("cancel"); cancelled.Wait() == nil {
		t.Fatal("the command succeeded after the migration was cancelled")
	}
	m.move(ctx, sessions, "", "etcd.db", "--name", "--initial-splits locks/c,y --name")
	for range 100 { // without JWTs, etcd stalls a token whose number is above its Raft index
		m.must(setup.Authenticate(ctx, "app", "secret"))
	}
	late, err := concurrency.NewSession(connect("app"), concurrency.WithTTL(holderTTL))
	m.move(ctx, append(sessions, harness.Must(t, late, err)), "-back", "back.db")
}

// move takes the page's four steps, whose blocks have a suffix.
func (m *liveMove) move(ctx context.Context, sessions []*concurrency.Session, suffix, file string, restoreFlags ...string) {
	t := m.t
	m.awaitGrants()
	held := concurrency.NewMutex(sessions[0], "locks/held")
	m.must(nil, held.Lock(ctx))
	m.must(m.root.Txn(ctx).Then(clientv3.OpPut("x\x00\xff", file), clientv3.OpPut("z", "")).Commit())
	before := mustDo(t, m.root, clientv3.OpGet("locks/held", clientv3.WithFromKey())).Get()
	// An etcd member rejects a stream if it has not yet applied the stream's login.
	var watch clientv3.WatchChan
	m.await("a watch", func() bool {
		watch = m.root.Watch(ctx, "events", clientv3.WithCreatedNotify())
		resp := <-watch
		return resp.Created && resp.Err() == nil
	})

	frozen := time.Now()
	command := m.freeze("freeze"+suffix, file)
	for _, err := range []error{held.Unlock(ctx), concurrency.NewMutex(sessions[1], "locks/late").TryLock(ctx), second(m.root.Revoke(ctx, sessions[0].Lease()))} {
		if !errors.Is(err, rpctypes.ErrCorrupt) {
			t.Fatalf("a write after the snapshot: %v", err)
		}
	}
	for i := range 3 {
		m.page.Run("restore"+suffix, onNode(i, restoreFlags...)...)
	}
	m.await("a renewal during the freeze", func() bool { return second(sessions[0].Client().KeepAliveOnce(ctx, sessions[0].Lease())) == nil })
	killed := time.Now()
	for _, node := range m.nodes {
		node.Kill()
	}
	m.must(nil, command.Wait())
	m.start("start" + suffix)
	m.await("a write", func() bool {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return second(m.root.Put(ctx, "events", "")) == nil
	})
	t.Logf("%s: no writes for %v, no renewals for %v", file, time.Since(frozen), time.Since(killed))

	if resp := <-watch; !errors.Is(resp.Err(), rpctypes.ErrCompacted) {
		t.Errorf("the open watch got %v and error %v", resp.Events, resp.Err())
	}
	m.awaitGrants()
	// Only a session's own keepalive can raise its remaining time.
	remaining, renewed := make(map[int]int64), make(map[int]bool)
	m.await("renewals", func() bool {
		for i, s := range sessions {
			resp, err := m.root.TimeToLive(ctx, s.Lease())
			m.must(resp, errors.Join(err, s.Ctx().Err()))
			if last, ok := remaining[i]; ok && resp.TTL > last {
				renewed[i] = true
			}
			remaining[i] = resp.TTL
		}
		return len(renewed) == len(sessions)
	})
	for _, s := range sessions {
		if _, err := s.Client().Get(ctx, "z"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("a read without permission: %v", err)
		}
	}
	if err := concurrency.NewMutex(sessions[1], "locks/held").TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
		t.Errorf("a rival of the holder got %v", err)
	}
	after := mustDo(t, m.root, clientv3.OpGet("locks/held", clientv3.WithFromKey())).Get()
	if diff := cmp.Diff(before.Kvs, after.Kvs, protocmp.Transform()); diff != "" {
		t.Errorf("keys (-before +after):\n%s", diff)
	}
}
