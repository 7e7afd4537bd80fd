//go:build integration && clients

package contract

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// cluster is the nodes and a client that no fault affects.
type cluster struct {
	nodes []*faults.Node
	etcd  *clientv3.Client
}

func startCluster(t *testing.T, flags ...string) cluster {
	t.Helper()
	return startNodes(t, 3, flags...)
}

func startNodes(t *testing.T, nodes int, flags ...string) cluster {
	t.Helper()
	binary, err := harness.Server()
	check(t, err)
	c, err := faults.New(faults.Options{Binary: binary, Nodes: nodes, Dir: t.TempDir(), Args: flags})
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	check(t, c.Start(ctx))
	return cluster{c.Nodes, dial(t, c.Endpoints()...)}
}

func dial(t *testing.T, addrs ...string) *clientv3.Client {
	t.Helper()
	etcd := harness.Dial(t, addrs...)
	t.Cleanup(func() { _ = etcd.Close() })
	return etcd
}

// env is the environment of one scenario. A request takes this path:
//
//	worker -> link -> [nginx] -> [relay] -> node
type env struct {
	*testing.T
	cluster

	// foreign is another cluster.
	foreign cluster
	lang    language
	command []string
	nginx   bool
	// name is the scenario's lock or election.
	name string
	// relay is nil unless the scenario injects faults into single requests.
	relay *relay
	links []*harness.Link
	// endpoints are passed to workers.
	endpoints []string
}

// connect creates n endpoints. Behind nginx, each leads to all nodes.
func (e *env) connect(n int) {
	var targets []string
	for _, node := range e.nodes {
		if e.relay != nil {
			targets = append(targets, e.relay.serve(e.T, node.Client))
		} else {
			targets = append(targets, node.Client)
		}
	}
	if e.nginx {
		targets = []string{startNginx(e.T, e.lang.grpc, targets)}
	}
	for i := range n {
		link := harness.NewLink(e.T, targets[i%len(targets)])
		e.links, e.endpoints = append(e.links, link), append(e.endpoints, link.Addr)
	}
}

func (e *env) setCut(cut bool) {
	for _, link := range e.links {
		link.SetCut(cut)
	}
}

func (e *env) setBlackhole(on bool) {
	for _, link := range e.links {
		link.SetBlackhole(on)
	}
}

// require fails a scenario that did not reach its precondition.
func (e *env) require(ok bool, precondition string) {
	e.Helper()
	if !ok {
		e.Fatalf("the scenario did not reach its precondition: %s", precondition)
	}
}

// await polls until ok returns true.
func (e *env) await(what string, limit time.Duration, ok func() bool) {
	e.Helper()
	for deadline := time.Now().Add(limit); !ok(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			e.Fatalf("waited %v for %s; the queue is %v", limit, what, e.queue())
		}
	}
}

// bound returns a context for one step.
func (e *env) bound() context.Context {
	ctx, cancel := context.WithTimeout(e.Context(), harness.LongWait)
	e.Cleanup(cancel)
	return ctx
}

func (e *env) locks() latchkeyv1.LocksClient {
	return latchkeyv1.NewLocksClient(e.etcd.ActiveConnection())
}

// entries returns the queue, oldest entry first.
func (e *env) entries() []*mvccpb.KeyValue {
	e.Helper()
	resp, err := e.etcd.Get(e.bound(), e.name+"/", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	check(e.T, err)
	return resp.Kvs
}

// queue returns the tokens of the entries.
func (e *env) queue() (tokens []int64) {
	e.Helper()
	for _, kv := range e.entries() {
		tokens = append(tokens, kv.CreateRevision)
	}
	return tokens
}

func (e *env) wantQueue(tokens ...int64) {
	e.Helper()
	if got := e.queue(); !slices.Equal(got, tokens) {
		e.Fatalf("the queue is %v, want %v", got, tokens)
	}
}

func (e *env) awaitQueue(limit time.Duration, tokens ...int64) {
	e.Helper()
	e.await(fmt.Sprint("the queue ", tokens), limit, func() bool { return slices.Equal(e.queue(), tokens) })
}

// awaitEntry waits until the queue has n entries, and returns the token of the last.
func (e *env) awaitEntry(n int) int64 {
	e.Helper()
	var tokens []int64
	e.await(fmt.Sprint(n, " queue entries"), patience, func() bool { tokens = e.queue(); return len(tokens) == n })
	return tokens[n-1]
}

// enqueue adds an entry as concurrency.Mutex does, and returns its token. It outlasts the scenario.
func (e *env) enqueue() int64 {
	e.Helper()
	lease, err := e.etcd.Grant(e.bound(), 600)
	check(e.T, err)
	resp, err := e.etcd.Put(e.bound(), fmt.Sprintf("%s/%x", e.name, lease.ID), "", clientv3.WithLease(lease.ID))
	check(e.T, err)
	return resp.Header.Revision
}

func (e *env) forceRelease(token int64) {
	e.Helper()
	_, err := e.locks().ForceRelease(e.bound(), &latchkeyv1.ForceReleaseRequest{LockKey: e.name, FencingToken: token})
	check(e.T, err)
}

// rival queues for the lock. The returned function waits for its grant, and returns the time and token.
func (e *env) rival() func() (time.Time, int64) {
	e.Helper()
	ctx, ahead := e.bound(), len(e.queue())
	var at time.Time
	var resp *latchkeyv1.AcquireResponse
	done := make(chan error, 1)
	go func() {
		var err error
		resp, err = e.locks().Acquire(ctx, &latchkeyv1.AcquireRequest{LockKey: e.name, ClientId: "rival", LeaseTimeMs: 600_000, BlockTimeMs: 600_000})
		at = time.Now()
		done <- err
	}()
	e.awaitEntry(ahead + 1)
	return func() (time.Time, int64) {
		e.Helper()
		check(e.T, <-done)
		return at, resp.Grants[0].FencingToken
	}
}
