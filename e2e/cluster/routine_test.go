//go:build integration

package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// operated is five nodes with TLS, auth and volumes of their own, under lock load.
type operated struct {
	*cluster
	ca   string
	root *clientv3.Client
	// cycles counts the locks that were acquired and released.
	cycles atomic.Int64
}

// One disk stays full while the token changes, another node is replaced and a delete is undone.
func TestRoutineWorkKeepsLocks(t *testing.T) {
	t.Parallel()
	c := startOperated(t)
	full := c.leader()
	stop := c.lockLoad(c.Endpoints()...)
	defer stop()

	c.step("fill a disk", func() {
		stop := c.lockLoad(c.Nodes[full].Client)
		defer stop()
		c.must(c.gear.Disks.Fill(full, 7*harness.MiB))
		c.awaitOutput("under-replicated", "check")
		c.awaitOutput("the disk of "+c.Nodes[full].Name+" is nearly full", "check")
		value := make([]byte, harness.MiB)
		for i := range 26 { // more than the disk has left
			_, _ = rand.Read(value)
			_, err := c.root.Put(c.bound(), fmt.Sprintf("%c/large", 'a'+i), string(value))
			c.must(err)
		}
	})
	c.step("change the token", func() {
		for _, n := range c.Nodes {
			c.awaitOutput("It is safe", "check", "--stop", n.Name)
			n.AddFlags("--initial-cluster-token=second-token", "--change-cluster-token")
			_, err := n.Terminate()
			c.must(errors.Join(err, n.Launch(), n.AwaitHealthy(c.bound())))
		}
	})
	c.step("replace a node", func() {
		n := c.Nodes[(full+1)%len(c.Nodes)]
		c.must(errors.Join(n.Lose(), c.Leave(c.bound(), c.root, n), c.Join(c.bound(), c.root, n, false)))
	})
	c.step("undo a delete", c.undoDelete)
	c.step("free the disk", func() {
		c.must(c.gear.Disks.Free(full))
		c.awaitOutput("The cluster is healthy", "check") // which a pending token change or a lagging replica prevents
	})
}

func startOperated(t *testing.T) *operated {
	t.Helper()
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "crt"), filepath.Join(dir, "key")
	out, err := exec.CommandContext(t.Context(), "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "365",
		"-subj", "/CN=node", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert).CombinedOutput()
	if err != nil {
		t.Fatalf("openssl: %v: %s", err, out)
	}
	config, err := transport.TLSInfo{TrustedCAFile: cert}.ClientConfig()
	c := &operated{ca: cert, cluster: layNodes(t, 4, require(t, "full-disk"), faults.Options{
		Nodes: 5, PeerTLS: true, TLS: harness.Must(t, config, err), Args: []string{
			"--cert-file", cert, "--key-file", key, "--peer-cert-file", cert, "--peer-key-file", key, "--peer-trusted-ca-file", cert,
			"--initial-cluster-token=first-token", "--bcrypt-cost=4", "--snapshot-count=100", "--snapshot-catchup-entries=20",
		},
	})}
	c.must(c.Start(c.bound()))
	admin, ctx := c.clients[0], c.bound()
	done := func(_ any, err error) { c.must(err) }
	for _, name := range []string{"root", "worker"} {
		done(admin.RoleAdd(ctx, name))
		done(admin.UserAdd(ctx, name, "password"))
		done(admin.UserGrantRole(ctx, name, name))
	}
	for _, prefix := range inShards(c.shards, "app/") {
		done(admin.RoleGrantPermission(ctx, "worker", prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite)))
	}
	done(admin.AuthEnable(ctx))
	c.root = c.login("root", c.Endpoints()...)
	return c
}

func (c *operated) login(user string, endpoints ...string) *clientv3.Client {
	config := faults.ClientConfig(endpoints...)
	secure, err := transport.TLSInfo{TrustedCAFile: c.ca}.ClientConfig()
	config.TLS, config.Username, config.Password = harness.Must(c.t, secure, err), user, "password"
	etcd, err := clientv3.New(config)
	c.must(err)
	c.t.Cleanup(func() { _ = etcd.Close() })
	return etcd
}

// step runs fn, and then requires that locks still change hands.
func (c *operated) step(name string, fn func()) {
	began := time.Now()
	fn()
	want := c.cycles.Load() + 20
	c.until("lock cycles after: "+name, func(context.Context) error {
		if n := c.cycles.Load(); n < want {
			return fmt.Errorf("%d of %d", n, want)
		}
		return nil
	})
	c.t.Logf("%s: %v, %d cycles so far", name, time.Since(began), want)
}

// awaitOutput repeats a command until it prints a text.
func (c *operated) awaitOutput(want string, args ...string) {
	c.t.Helper()
	binary, err := harness.Server()
	c.must(err)
	c.until(strings.Join(args, " "), func(context.Context) error {
		cmd := exec.CommandContext(c.bound(), binary, args...)
		cmd.Env = []string{"ETCDCTL_USER=root:password", "ETCDCTL_CACERT=" + c.ca, "ETCDCTL_ENDPOINTS=https://" + strings.Join(c.Endpoints(), ",https://")}
		if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
			timing.Sleep(c.t.Context(), 200*time.Millisecond)
			return fmt.Errorf("got %s", out)
		}
		return nil
	})
}

// lockLoad starts two sessions per shard. Each holds one lock until stop, and contends for another. Any error fails the test.
func (c *operated) lockLoad(endpoints ...string) (stop func()) {
	running, cancel := context.WithCancel(c.t.Context())
	var wg sync.WaitGroup
	for _, prefix := range inShards(c.shards, "app/"+rand.Text()) {
		var holders atomic.Int64
		for i := range 2 {
			session, err := client.New(c.login("worker", endpoints...)).Open(c.bound(), 10*time.Second)
			c.must(err)
			kept, err := session.Acquire(c.bound(), fmt.Sprint(prefix, "/kept-", i))
			c.must(err)
			wg.Go(func() {
				for err == nil && running.Err() == nil {
					err = c.cycle(session, prefix+"/contended", &holders)
				}
				if err = errors.Join(err, kept.Lost(), kept.Release(c.bound()), session.Close(c.bound())); err != nil {
					c.t.Errorf("%s through %v: %v", prefix, endpoints, err)
				}
			})
		}
	}
	return func() {
		cancel()
		wg.Wait()
	}
}

func (c *operated) cycle(session *client.Session, name string, holders *atomic.Int64) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	grant, err := session.Acquire(ctx, name)
	if err != nil {
		return err
	}
	if holders.Add(1) > 1 {
		err = errors.New("two holders")
	}
	timing.Sleep(ctx, 50*time.Millisecond)
	holders.Add(-1)
	c.cycles.Add(1)
	return errors.Join(err, grant.Lost(), grant.Release(ctx))
}

// undoDelete deletes some keys, and returns the prefix that they share with the locks to the previous revision.
func (c *operated) undoDelete() {
	const prefix = "a/app/settings/"
	for i := range 10 {
		_, err := c.root.Put(c.bound(), fmt.Sprint(prefix, i), fmt.Sprint(i))
		c.must(err)
	}
	deleted, err := c.root.Delete(c.bound(), prefix, clientv3.WithPrefix())
	c.must(err)
	plan := filepath.Join(c.dir, "plan")
	c.awaitOutput(prefix+"9", "undo", "plan", "a/app/", "--overwrite", "--revision", fmt.Sprint(deleted.Header.Revision-1), "--output", plan)
	c.awaitOutput("10 done, 0 in conflict", "undo", "apply", plan)
	if got, err := c.root.Get(c.bound(), prefix, clientv3.WithPrefix()); err != nil || got.Count != 10 || string(got.Kvs[9].Value) != "9" {
		c.t.Errorf("restored %v, %v", got, err)
	}
}

// The backlog fits neither at the node's start, nor when the quorum comes to depend on the node.
func TestBacklogDoesNotFillTheDisk(t *testing.T) {
	t.Parallel()
	c := startOperated(t)
	small := c.Nodes[2]
	survives := func(when string) {
		t.Helper()
		if ended, how := small.Ended(8 * time.Second); ended {
			t.Fatalf("%s, the node exited: %v", when, how)
		}
	}
	c.must(small.Kill())
	c.must(c.gear.Disks.Fill(2, 15*harness.MiB))
	value := make([]byte, harness.MiB)
	for i := range 12 { // few enough to stay in the leader's log
		_, _ = rand.Read(value)
		_, err := c.root.Put(c.bound(), fmt.Sprint("a/large", i), string(value))
		c.must(err)
	}
	c.must(small.Launch())
	survives("while catching up")
	c.must(errors.Join(c.Nodes[3].Kill(), c.Nodes[4].Kill()))
	survives("after two other nodes failed")
}
