//go:build integration && clients

package contract

import (
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// clusterScenarios check that a client uses only one cluster.
func clusterScenarios() []scenario {
	return []scenario{
		{"cluster_two_endpoints", func(e *env) {
			e.endpoints = []string{e.nodes[0].Client, e.foreign.nodes[0].Client, e.nodes[1].Client}
			twoClustersAreRefused(e)
		}},
		{"cluster_two_addresses", func(e *env) {
			e.connectByName([]string{e.nodes[0].Client, e.foreign.nodes[0].Client, e.nodes[1].Client})
			twoClustersAreRefused(e)
		}},
		{"cluster_failover", holderStaysInItsCluster},
		{"cluster_replaced", clientFollowsAReplacedCluster},
		{"cluster_survey_connections", surveyLeavesNoConnections},
	}
}

// inForeignCluster returns the environment for the same lock name in the other cluster.
func (e *env) inForeignCluster() *env {
	other := *e
	other.cluster = e.foreign
	return &other
}

func twoClustersAreRefused(e *env) {
	// A stall of the machine can hide a cluster, because a client waits only briefly for a slow endpoint.
	const tries = 4
	for range tries {
		w := e.spawn("lock", "holder", longTTL)
		w.send("start")
		switch ev := w.next(); {
		case ev.kind == "acquired":
			w.release()
		case ev.kind != "error" || !strings.Contains(ev.text, "different clusters"):
			e.Fatalf("the worker printed %q", ev.kind+" "+ev.text)
		default:
			e.awaitQueue(harness.Promptly)
			e.inForeignCluster().awaitQueue(harness.Promptly)
			return
		}
	}
	e.Fatalf("all of %d workers acquired the lock", tries)
}

// holderStaysInItsCluster has an outage during which only another cluster responds. That one knows neither the session nor the lock.
func holderStaysInItsCluster(e *env) {
	const ttl = 2 * shortTTL
	e.connect(1)
	own, stranger := e.links[0], harness.NewLink(e.T, e.foreign.nodes[0].Client)
	stranger.SetCut(true)
	e.endpoints = append(e.endpoints, stranger.Addr)
	other := e.inForeignCluster()
	foreignToken := other.enqueue()
	w, token := e.holder(ttl)
	stranger.SetCut(false)
	own.SetCut(true)
	w.quiet(ttl * 35 / 100)
	own.SetCut(false)
	w.quiet(ttl * 35 / 100)
	e.wantQueue(token)
	w.release()
	e.awaitQueue(harness.Promptly)
	other.wantQueue(foreignToken)
}

// clientFollowsAReplacedCluster gives the only endpoint another cluster ID, as a restore does.
func clientFollowsAReplacedCluster(e *env) {
	e.connect(1)
	w := e.spawn("claim", "host", shortTTL, "hold_at_least_ms=600000", "wait_ms=5000")
	w.send("start")
	w.send("try")
	w.expect("ran")
	e.links[0].Redirect(e.foreign.nodes[0].Client)
	e.await("a run in the new cluster", patience, func() bool {
		w.send("try")
		return w.next().kind == "ran"
	})
	if len(e.inForeignCluster().queue()) == 0 {
		e.Error("the new cluster has no minimum hold")
	}
}

func surveyLeavesNoConnections(e *env) {
	const addresses, most = 6, 3
	var targets []string
	for i := range addresses {
		targets = append(targets, e.nodes[i%len(e.nodes)].Client)
	}
	e.connectByName(targets)
	w, _ := e.holder(longTTL)
	w.quiet(3 * time.Second)
	connected := 0
	for _, link := range e.links {
		e.require(link.Accepted() > 0, "a request at each address")
		connected += min(link.Reset(), 1)
	}
	if connected > most {
		e.Errorf("the client is still connected to %d of %d addresses", connected, addresses)
	}
}

// countRequests returns the address of a server that counts its requests and serves none.
func (e *env) countRequests(count *atomic.Int64) string {
	return serveHTTP(e.T, func(w http.ResponseWriter, r *http.Request) {
		count.Add(1)
		http.NotFound(w, r)
	})
}
