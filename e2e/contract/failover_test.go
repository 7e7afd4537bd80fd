//go:build integration && clients

package contract

import (
	"io"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

const (
	// shortTTL is for scenarios that wait for a lease to end, or to prove that it does not.
	shortTTL = 10 * time.Second
	// expiryLag covers the time that a server may take to revoke an expired lease.
	expiryLag = 2 * time.Second
)

// failoverScenarios check promises 4 and 6: failover, and a kept queue position.
func failoverScenarios() []scenario {
	all := []scenario{
		{"frozen_node", func(e *env) { nodeFails(e, (*faults.Node).Freeze) }},
		{"crashed_node", func(e *env) { nodeFails(e, (*faults.Node).Kill) }},
		{"dead_connections", func(e *env) { connectionsFail(e, 3, (*harness.Link).Silence) }},
		{"dead_connection_one_endpoint", func(e *env) { connectionsFail(e, 1, (*harness.Link).Silence) }},
		{"closed_connections", func(e *env) { connectionsFail(e, 3, (*harness.Link).Reset) }},
		{"idle_timeout", idleTimeout},
		{"wrong_endpoints", wrongEndpoints},
		{"dead_and_frozen_endpoints", deadAndFrozenEndpoints},
		{"lost_rejoin", waitersRejoinIsLost},
	}
	if testenv.Soak {
		all = append(all, scenario{"long_wait", longWait})
	}
	return all
}

// contenders are a holder, a waiter, and a third entry that overtakes the waiter if that loses its position.
type contenders struct {
	e              *env
	holder, waiter *worker
	tokens         []int64
}

func (e *env) contend(ttl time.Duration, options ...string) contenders {
	e.Helper()
	c := contenders{e: e, waiter: e.spawn("lock", "waiter", ttl, options...)}
	var token int64
	c.holder, token = e.holder(ttl, options...)
	c.waiter.send("start")
	c.tokens = []int64{token, e.awaitEntry(2), e.enqueue()}
	c.waiter.quiet(3 * time.Second) // both reach their steady state
	return c
}

// survive checks that nothing changes for d, and that the lock then passes through the queue in order.
func (c contenders) survive(d time.Duration) {
	c.e.Helper()
	c.holder.quiet(d)
	c.waiter.quiet(0)
	c.e.wantQueue(c.tokens...)
	c.holder.release()
	c.waiter.wantToken("acquired", c.tokens[1])
	c.waiter.release()
	c.e.awaitQueue(harness.Promptly, c.tokens[2])
}

// nodeFails breaks the waiter's node. Without nginx, that is also the holder's node and the leader.
func nodeFails(e *env, fail func(*faults.Node) error) {
	e.cluster = startCluster(e.T)
	find := func(metric string) (i int) {
		e.await("a node with "+metric, patience, func() bool {
			i = slices.IndexFunc(e.nodes, func(n *faults.Node) bool { v, _ := n.Metric(e.Context(), metric); return v > 0 })
			return i >= 0
		})
		return i
	}
	leader := find("latchkey_shards_led")
	e.connect(3)
	for i, link := range e.links {
		link.SetCut(i != leader)
	}
	c := e.contend(shortTTL)
	e.setCut(false)
	victim := find("latchkey_lock_waiters")
	e.etcd = dial(e.T, e.nodes[(victim+1)%3].Client)
	check(e.T, fail(e.nodes[victim]))
	c.survive(shortTTL + 2*expiryLag) // an election stops the lease clock
}

// connectionsFail breaks all open connections. Without keep_position, a waiter would leave the queue.
func connectionsFail(e *env, endpoints int, fail func(*harness.Link) int) {
	e.connect(endpoints)
	c := e.contend(shortTTL)
	failed := 0
	for _, link := range e.links {
		failed += fail(link)
	}
	e.require(failed > 0, "an open connection")
	c.survive(shortTTL + expiryLag)
}

// waitersRejoinIsLost closes a waiter's connection, and never responds to its next acquire. The server keeps its position for 5 s.
func waitersRejoinIsLost(e *env) {
	e.relay = new(relay)
	e.connect(3)
	c := e.contend(shortTTL)
	var lost atomic.Bool
	e.relay.set(func(_ http.ResponseWriter, c *call) bool {
		if !c.acquires() || lost.Swap(true) {
			return false
		}
		<-c.Context().Done()
		return true
	})
	for _, link := range e.links {
		link.Reset()
	}
	c.survive(shortTTL)
	e.require(lost.Load(), "a lost acquire")
}

// idleTimeout puts a load balancer in the way that ends idle connections and requests after 15 s. The TTL
// is so long that renewals need not keep a connection busy.
func idleTimeout(e *env) {
	const idle = 15 * time.Second
	e.relay = &relay{idleTimeout: idle}
	e.connect(1)
	e.links[0].SetIdleTimeout(idle)
	canary, err := net.Dial("tcp", e.endpoints[0])
	check(e.T, err)
	defer canary.Close()
	e.contend(time.Minute).survive(idle + 4*time.Second)
	check(e.T, canary.SetReadDeadline(time.Now().Add(time.Second)))
	_, err = io.ReadAll(canary)
	e.require(err == nil, "the link closes an idle connection")
}

// longWait outlasts two of nginx's 60 s timeouts.
func longWait(e *env) {
	e.connect(1)
	e.contend(shortTTL).survive(130 * time.Second)
}

// deadAndFrozenEndpoints starts a worker while only one of four endpoints works.
func deadAndFrozenEndpoints(e *env) {
	e.connect(4)
	e.links[0].SetCut(true)
	e.links[1].SetBlackhole(true)
	e.links[2].SetBlackhole(true)
	w, token := e.holder(shortTTL)
	w.quiet(shortTTL + expiryLag)
	e.wantQueue(token)
	w.release()
	e.awaitQueue(shortTTL / 2) // sooner than an expiry
}

// wrongEndpoints lists other servers before the only node.
func wrongEndpoints(e *env) {
	impostors := []http.HandlerFunc{
		http.NotFound,
		func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "<html>Welcome</html>") },
		func(w http.ResponseWriter, r *http.Request) { // another service
			if (&call{Request: r}).grpc() {
				grpcStatus(w, 12, "unknown service")
			} else {
				w.Header().Set("Content-Type", "application/json")
				io.WriteString(w, `{"status":"ok"}`)
			}
		},
		func(w http.ResponseWriter, r *http.Request) { // an empty success
			if (&call{Request: r}).grpc() {
				w.Header().Set("Content-Type", "application/grpc")
				w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
				w.Write(make([]byte, 5))
			} else {
				w.Header().Set("Content-Type", "application/json")
				io.WriteString(w, "{}")
			}
		},
	}
	asked := make([]atomic.Bool, len(impostors))
	for i, impostor := range impostors {
		e.endpoints = append(e.endpoints, serveHTTP(e.T, func(w http.ResponseWriter, r *http.Request) {
			asked[i].Store(true)
			impostor(w, r)
		}))
	}
	e.connect(1)
	e.setCut(true)
	w := e.spawn("lock", "holder", shortTTL)
	w.send("start")
	for i := range asked {
		e.await("a request at each wrong endpoint", patience, func() bool { w.quiet(0); return asked[i].Load() })
	}
	w.quiet(500 * time.Millisecond)
	e.setCut(false)
	token := w.token("acquired")
	w.quiet(shortTTL + expiryLag)
	e.wantQueue(token)
	granted := e.rival()
	e.setCut(true)
	wantNoticeFirst(w, "lost", granted)
}
