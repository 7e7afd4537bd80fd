//go:build integration

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/latchkey-db/latchkey/backup/etcdsnapshot"
	"github.com/latchkey-db/latchkey/cmd/command/migrate"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// migration runs latchkey migrate --to etcd against a cluster.
type migration struct {
	c         *cluster
	path      string
	endpoints []string
	listeners map[string]*bufconn.Listener
	// ctx ends the clients, and stops has their cleanups and those of the servers.
	ctx     context.Context
	clients sync.WaitGroup
	stops   []func()
	// partitioned fails the command's unary requests.
	partitioned, killed atomic.Bool
	// acknowledged has the keys whose only put succeeded.
	acknowledged sync.Map
}

func newMigration(c *cluster) *migration {
	ctx, cancel := context.WithCancel(c.ctx)
	m := &migration{c: c, ctx: ctx, path: filepath.Join(c.tb.TempDir(), "db"), listeners: make(map[string]*bufconn.Listener), stops: []func(){cancel}}
	for _, p := range c.alive() {
		endpoint := p.node.name + ":2379"
		l, stop := p.listenAPI()
		m.listeners[endpoint], m.endpoints, m.stops = l, append(m.endpoints, endpoint), append(m.stops, func() { stop(ctx) })
	}
	return m
}

func (m *migration) must(_ any, err error) {
	m.c.tb.Helper()
	if err != nil {
		m.c.tb.Fatal(err)
	}
}

func (m *migration) dial(endpoints []string, opts ...grpc.DialOption) *clientv3.Client {
	dialer := grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) { return m.listeners[to].DialContext(ctx) })
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialOptions: append(opts, dialer)})
	m.must(client, err)
	m.c.tb.Cleanup(func() { _ = client.Close() })
	return client
}

// kill ends all members and clients. It is idempotent.
func (m *migration) kill() {
	// The servers stop while they have a quorum. Otherwise each waiter's withdrawal would wait for a read barrier,
	// and the stop would outlast the leases.
	m.c.net.heal()
	var stopping sync.WaitGroup
	for _, stop := range m.stops {
		stopping.Go(stop)
	}
	stopping.Wait()
	m.stops = nil
	for _, n := range m.c.nodes {
		m.c.net.sever(around(n.id)...)
	}
	for _, n := range m.c.nodes {
		m.must(nil, n.die(false, m.c.rnd))
	}
	m.killed.Store(true)
	m.clients.Wait()
}

// run calls restore once the snapshot exists, kills the members, and returns the command's result.
func (m *migration) run(restore func()) error {
	link := func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if m.partitioned.Load() {
			return errCut
		}
		return invoke(ctx, method, req, resp, conn, opts...)
	}
	saved := make(chan struct{})
	config := migrate.Config{
		Client: m.dial(m.endpoints, grpc.WithChainUnaryInterceptor(link)), Timeout: 5 * time.Second, Settle: callTimeout, ToEtcd: true, Path: m.path,
		Probe: func(context.Context, string) migrate.Port {
			if m.killed.Load() {
				return migrate.Closed
			}
			return migrate.Open
		},
		Progress: func(string) {},
		Say: func(text string) {
			if strings.HasPrefix(text, "frozen at") {
				close(saved)
			}
		},
	}
	command := meanwhile(func() (struct{}, error) { return struct{}{}, migrate.Run(m.c.ctx, config) })
	select {
	case <-saved:
		restore()
	case <-command.done:
	}
	m.kill()
	_, err := command.wait()
	if _, missing := os.Stat(m.path); err != nil && !errors.Is(missing, os.ErrNotExist) {
		m.c.tb.Errorf("the snapshot exists after: %v", err)
	}
	return err
}

// check compares the snapshot with the acknowledged writes and the restarted cluster. It counts the keys with and without a lease.
func (m *migration) check() (leased, plain int) {
	snapshot, err := etcdsnapshot.Open(m.path, false)
	m.must(snapshot, err)
	defer snapshot.Close()
	got := make(map[string]*mvccpb.KeyValue)
	m.must(nil, snapshot.Keys(func(kv *mvccpb.KeyValue) error {
		if got[string(kv.Key)] = kv; kv.Lease != 0 {
			leased++
		}
		return nil
	}))
	for key := range m.acknowledged.Range {
		if got[key.(string)] == nil {
			m.c.tb.Errorf("the snapshot lacks the acknowledged write of %s", key)
		}
	}
	m.c.net.heal()
	var restarts errgroup.Group
	for _, n := range m.c.nodes {
		restarts.Go(func() error { return n.restart(m.c.ctx) })
	}
	m.must(nil, restarts.Wait())
	last, _ := m.c.node(1).read(m.c.tb, "\x00", "\x00")
	if diff := cmp.Diff(last, got, protocmp.Transform()); diff != "" {
		m.c.tb.Errorf("keys (-old cluster +snapshot):\n%s", diff)
	}
	return leased, len(got) - leased
}

// write puts new keys, into one shard or two at once.
func (m *migration) write(client *clientv3.Client, rnd *rand.Rand) {
	for pause(m.ctx, time.Duration(rnd.IntN(100))*time.Millisecond) {
		var puts []clientv3.Op
		for range 1 + rnd.IntN(2) {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("%c/%x", 'a'+rnd.IntN(4), rnd.Uint64()), "value"))
		}
		if _, err := client.Txn(m.ctx).Then(puts...).Commit(); err == nil {
			for _, put := range puts {
				m.acknowledged.Store(string(put.KeyBytes()), true)
			}
		}
	}
}

// contend takes turns at locks with short leases. It abandons some, and each whose release fails.
func (m *migration) contend(client *clientv3.Client, rnd *rand.Rand) {
	for pause(m.ctx, 50*time.Millisecond) {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(3+rnd.IntN(3)), concurrency.WithContext(m.ctx))
		if err != nil {
			continue
		}
		// concurrency.Mutex would stop the fake clock: its watch waits on a channel outside the bubble.
		locks, name := v3lockpb.NewLockClient(client.ActiveConnection()), fmt.Appendf(nil, "%c/lock", 'a'+rnd.IntN(3))
		for err == nil {
			var held *v3lockpb.LockResponse
			if held, err = locks.Lock(m.ctx, &v3lockpb.LockRequest{Name: name, Lease: int64(session.Lease())}); err != nil || rnd.IntN(10) == 0 {
				break
			}
			pause(m.ctx, time.Duration(rnd.IntN(200))*time.Millisecond)
			_, err = locks.Unlock(m.ctx, &v3lockpb.UnlockRequest{Key: held.Key})
		}
		session.Orphan()
	}
}

func TestRandomMigrationKeepsWritesAndLocks(t *testing.T) {
	// The faults make some migrations fail cleanly, so a fixed number of rounds could end with too few to check.
	first, wanted, succeeded := testenv.Seed(t), testenv.Sized(6, 24), 0
	for round := uint64(0); succeeded < wanted && !t.Failed(); round++ {
		if round == uint64(5*wanted) {
			t.Fatalf("only %d of %d migrations succeeded", succeeded, round)
		}
		untilShown(t, options{seed: first + round, splits: fourShards, snapshotEntries: 400, hides: hideOnOne}, func(c *cluster) {
			m, w, rnd := newMigration(c), newWorkload(c.tb, c), rand.New(rand.NewPCG(c.options.seed, 14_000))
			defer m.kill()
			for i := range uint64(9) {
				client, work := m.dial(m.endpoints[i%nodes:][:1]), m.contend
				if m.stops = append(m.stops, func() { _ = client.Close() }); i < nodes {
					work = m.write
				}
				m.clients.Go(func() { work(client, rand.New(rand.NewPCG(c.options.seed, 14_001+i))) })
			}
			c.net.setFaults(faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5})
			chaos{transfers: 500 * time.Millisecond, campaigns: 2 * time.Second, cuts: 2 * time.Second, links: 4 * time.Second}.wreak(w)
			time.Sleep(time.Duration(1000+rnd.IntN(3000)) * time.Millisecond)
			m.stops = append(m.stops, w.end)
			err := m.run(func() { time.Sleep(time.Duration(rnd.IntN(2)*rnd.IntN(6000)) * time.Millisecond) })
			w.wg.Wait()
			if w.calm(); err != nil {
				c.tb.Logf("seed %d: %v", c.options.seed, err)
				return
			}
			if leased, plain := m.check(); leased < 4 || plain < 10 {
				c.unshown("only %d queue entries and %d other keys", leased, plain)
			}
			succeeded++
		})
	}
}

func TestMigrationFailsIfPartitionedUntilTheStop(t *testing.T) {
	bubble(t, func(c *cluster) {
		m := newMigration(c)
		defer m.kill()
		client := m.dial(m.endpoints[:1])
		err := m.run(func() {
			m.partitioned.Store(true)
			m.must(client.AlarmDisarm(m.ctx, &clientv3.AlarmMember{}))
			m.must(client.Put(m.ctx, "a", "new"))
			time.Sleep(6 * time.Second)
		})
		if err == nil || !strings.Contains(err.Error(), "may be outdated") {
			c.tb.Errorf("got %v", err)
		}
	})
}

func TestMigrationOutlastsAHealedPartition(t *testing.T) {
	bubble(t, func(c *cluster) {
		m := newMigration(c)
		defer m.kill()
		m.must(nil, m.run(func() {
			m.partitioned.Store(true)
			time.Sleep(6 * time.Second)
			m.partitioned.Store(false)
			time.Sleep(time.Second)
		}))
	})
}

func TestMigrationWaitsForADelayedWrite(t *testing.T) {
	bubble(t, func(c *cluster) {
		m := newMigration(c)
		defer m.kill()
		// The API checks the alarm, so a call of the router is a write that was admitted earlier.
		p := c.node(2)
		write := meanwhile(func() (*pb.PutResponse, error) {
			time.Sleep(callTimeout - time.Second)
			return direct.To(p.router).Put(m.ctx, &pb.PutRequest{Key: []byte("a")})
		})
		m.must(nil, m.run(func() {
			m.partitioned.Store(true)
			m.must(write.wait())
			m.acknowledged.Store("a", true)
		}))
		m.check()
	})
}

// A node without a leader for one shard serves a stale backup, under the revision of its newest shard.
func TestMigrationRejectsAStaleReplica(t *testing.T) {
	bubble(t, func(c *cluster) {
		m := newMigration(c)
		defer m.kill()
		c.node(1).put(c.tb, "b/x", "old")
		c.lead(shardB, 2)
		heal := c.drop(shardB, func(l link, _ *raftpb.Message) bool { return l.from == 1 || l.to == 1 })
		c.node(2).put(c.tb, "b/x", "new")
		c.node(2).put(c.tb, "a/x", "later")
		c.eventually("node 1 knows no leader", func() bool { return c.node(1).replica(shardB).Leader().ReplicaID == 0 })
		err := m.run(func() {})
		if heal(); err == nil {
			m.check()
		}
	})
}
