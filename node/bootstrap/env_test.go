package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/test/freeport"
)

const patience = 10 * time.Second

// node has a real directory, mesh and guard. Its fields stand in for the flags and the system shard.
type node struct {
	datadir.Member

	t  *testing.T
	fs vfs.FS
	// initial and others are Config's. The node admits the initial members.
	initial, others []*node
	// token and salt make the secrets. A node with a salt was restored.
	token, salt string
	cluster     uint64
	// rejects is the error for the nodes that it knows, if any.
	rejects error
	// released makes the handshake that of a release without a guard.
	released bool
	timeout  time.Duration
	// resumed, if not nil, pauses the node until it is closed.
	resumed chan struct{}

	dir   *datadir.Dir
	mesh  *peer.Mesh
	guard *Checker
	// accepted counts its connections, and held is its last log line about being held back.
	accepted atomic.Int64
	held     atomic.Pointer[string]
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newNodes returns stopped nodes n1, n2 and so on, which all list each other.
func newNodes(t *testing.T, count int) []*node {
	t.Helper()
	addrs, err := freeport.Addrs(count)
	must(t, err)
	nodes := make([]*node, count)
	for i, addr := range addrs {
		m := datadir.Member{ID: uint64(i + 1), Name: fmt.Sprint("n", i+1), PeerURLs: []string{"http://" + addr}}
		nodes[i] = &node{Member: m, t: t, fs: vfs.NewMem(), initial: nodes, token: "token"}
		t.Cleanup(nodes[i].stop)
	}
	return nodes
}

// establish starts nodes as a cluster of their own.
func establish(nodes ...*node) {
	for _, n := range nodes {
		n.initial, n.cluster = nodes, 77
		n.start()
	}
}

func members(nodes []*node) (all []datadir.Member) {
	for _, n := range nodes {
		all = append(all, n.Member)
	}
	return all
}

// start opens the directory and serves the mesh.
func (n *node) start() {
	n.t.Helper()
	id := datadir.Identity{NodeID: n.ID, ChecksAddresses: true}
	if _, err := n.fs.Stat("data"); err != nil && n.salt != "" {
		id.Restore = &datadir.Restore{}
		must(n.t, datadir.Make(n.fs, "data", func(io.Writer) error { return nil }, func([]byte) datadir.Identity { return id }))
	}
	var err error
	n.dir, err = datadir.Open(datadir.Config{FS: n.fs, Path: "data", New: id})
	must(n.t, err)
	cfg := peer.Config{
		Secret: []byte(n.token + n.salt), Node: n.ID, DataDirID: n.dir.Identity().DataDirID,
		ClusterID: func() uint64 { return n.cluster }, Admit: n.admit, Timeout: cmp.Or(n.timeout, patience), Log: slog.New(slog.NewTextHandler(n, nil)),
	}
	keys := []peer.Key{{Peer: cfg.Secret, Join: []byte(n.token), Current: true, Valid: context.Background()}}
	cfg.Keys = func() []peer.Key { return keys }
	n.guard = New(Config{Dir: n.dir, Mesh: cfg, JoinSecrets: []string{"migrated", "token"}, Initial: members(n.initial), Others: members(n.others)})
	if !n.released {
		cfg.Membership = func(uint64) peer.Membership { return n.guard.Describe(peer.Membership{}) }
	}
	l, err := net.Listen("tcp", strings.TrimPrefix(n.PeerURLs[0], "http://"))
	must(n.t, err)
	n.held.Store(nil)
	n.mesh = peer.New(cfg)
	must(n.t, n.mesh.Serve(door{l, n}, nil))
}

func (n *node) admit(h peer.Hello) error {
	if !slices.ContainsFunc(n.initial, func(m *node) bool { return m.ID == h.Node }) {
		return errors.New("not a member")
	}
	return n.rejects
}

// Write receives the node's log.
func (n *node) Write(line []byte) (int, error) {
	if text := string(line); strings.Contains(text, "not creating a cluster") {
		n.held.Store(&text)
	}
	return len(line), nil
}

func (n *node) stop() {
	if n.mesh != nil {
		n.mesh.Close()
		must(n.t, n.dir.Close())
		n.mesh = nil
	}
}

// pause makes the node accept connections without responding. It is called before start.
func (n *node) pause() (resume func()) {
	n.resumed = make(chan struct{})
	resume = sync.OnceFunc(func() { close(n.resumed) })
	n.t.Cleanup(resume)
	return resume
}

// door is a node's listener.
type door struct {
	net.Listener

	node *node
}

func (d door) Accept() (net.Conn, error) {
	conn, err := d.Listener.Accept()
	d.node.accepted.Add(1)
	if d.node.resumed != nil {
		<-d.node.resumed
	}
	return conn, err
}

// checks are calls of Check that run in the background.
type checks struct {
	nodes   []*node
	results chan error
	cancel  context.CancelCauseFunc
}

// begin restarts the nodes and begins their checks.
func begin(nodes ...*node) *checks {
	t := nodes[0].t
	ctx, cancel := context.WithCancelCause(t.Context())
	c := &checks{nodes, make(chan error, len(nodes)), cancel}
	for _, n := range nodes {
		n.stop()
	}
	for _, n := range nodes {
		n.start()
	}
	var running sync.WaitGroup
	for _, n := range nodes {
		running.Go(func() { c.results <- n.guard.Check(ctx) })
	}
	t.Cleanup(running.Wait)
	return c
}

// end expects each check to return want, with the texts.
func (c *checks) end(want error, texts ...string) {
	t := c.nodes[0].t
	t.Helper()
	for range c.nodes {
		select {
		case err := <-c.results:
			if !errors.Is(err, want) {
				t.Fatalf("Check returned %v, want %v", err, want)
			}
			for _, text := range texts {
				if !strings.Contains(err.Error(), text) {
					t.Errorf("%v, want it to say %q", err, text)
				}
			}
		case <-time.After(patience):
			t.Fatalf("Check still waits, want %v", want)
		}
	}
}

// waitUntil expects all checks to run at least until a condition holds.
func (c *checks) waitUntil(condition func() bool) {
	t := c.nodes[0].t
	t.Helper()
	for deadline := time.Now().Add(patience); !condition() || len(c.results) > 0; {
		select {
		case err := <-c.results:
			t.Fatalf("Check returned %v, want it to wait", err)
		case <-time.After(time.Millisecond):
		}
		if time.Now().After(deadline) {
			t.Fatal("the test did not reach its precondition")
		}
	}
}

// held reports whether every node has logged that it is held back.
func (c *checks) held() bool {
	return !slices.ContainsFunc(c.nodes, func(n *node) bool { return n.held.Load() == nil })
}
