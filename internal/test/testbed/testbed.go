package testbed

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Run runs an adapter's tests from the root module, which can build the server.
func Run(m *testing.M) {
	_ = os.Chdir("../..") // after a failure, the build fails
	harness.Run(m)        // the test binary exits with the result of m.Run
}

// Cluster is three nodes, which end with the test.
type Cluster struct {
	t     *testing.T
	nodes []*faults.Node
}

// Check fails the test unless err is nil.
func Check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Receive returns the next value of a channel, or fails the test after a long wait.
func Receive[T any](t *testing.T, values <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-values:
	case <-time.After(harness.LongWait):
		t.Fatalf("no %T within %v", value, harness.LongWait)
	}
	return value
}

// CheckRecipe fails the test unless an adapter's example, which the compiler checks, has its code from a page of the manual.
func CheckRecipe(t *testing.T, adapter, page string) {
	t.Helper()
	read := func(path string) string {
		text, err := os.ReadFile(path)
		Check(t, err)
		return strings.ReplaceAll(string(text), "\t", "")
	}
	_, rest, found := strings.Cut(read(page), "```go "+adapter+"\n")
	if recipe, _, _ := strings.Cut(rest, "```"); !found || !strings.Contains(read("adapters/"+adapter+"/example_test.go"), recipe) {
		t.Errorf("the example differs from the recipe:\n%s", recipe)
	}
}

// Start starts a cluster.
func Start(t *testing.T) *Cluster {
	t.Helper()
	binary, err := harness.Server()
	Check(t, err)
	c, err := faults.New(faults.Options{Binary: binary, Nodes: 3, Dir: t.TempDir()})
	Check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	Check(t, c.Start(ctx))
	return &Cluster{t, c.Nodes}
}

// FreezeLeader pauses the node that leads for the rest of the test. Unlike a crash, that leaves its connections open.
func (c *Cluster) FreezeLeader() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), harness.LongWait)
	defer cancel()
	Check(c.t, harness.UntilDone(ctx, func() error {
		for _, n := range c.nodes {
			if led, _ := n.ShardsLed(ctx); led > 0 {
				return n.Freeze()
			}
		}
		return client.ErrNoLeader
	}))
}

// Host is a client with its own links to the nodes.
type Host struct {
	*client.Client

	links []*harness.Link
}

// Host adds a host.
func (c *Cluster) Host() *Host {
	c.t.Helper()
	h, config := new(Host), client.Config{}
	for _, n := range c.nodes {
		link := harness.NewLink(c.t, n.Client)
		h.links, config.Endpoints = append(h.links, link), append(config.Endpoints, link.Addr)
	}
	var err error
	h.Client, err = client.Dial(config)
	Check(c.t, err)
	c.t.Cleanup(func() { _ = h.Close(c.t.Context()) })
	return h
}

// Partition silences the host's links.
func (h *Host) Partition() {
	for _, link := range h.links {
		link.SetBlackhole(true)
	}
}
