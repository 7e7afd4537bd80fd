//go:build integration && clients

package contract

import (
	"fmt"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// leadScenarios check the leader helper.
func leadScenarios() []scenario {
	all := []scenario{
		{"lead_with_election", leadWithElection},
		{"lead_outage", leadThroughOutage},
		{"lead_candidate_cancel", func(e *env) { waiterLeaves(e, "lead", "cancel") }},
	}
	for _, command := range []string{"cancel", "close"} {
		all = append(all, scenario{"lead_" + command, func(e *env) { leaderLeaves(e, command) }})
	}
	return all
}

func leadWithElection(e *env) {
	e.connect(3)
	w := e.spawn("lead", "worker", longTTL)
	session, err := concurrency.NewSession(e.etcd)
	check(e.T, err)
	defer session.Close()
	election := concurrency.NewElection(session, e.name)
	check(e.T, election.Campaign(e.bound(), "etcd"))

	// The worker waits for etcd's leader, and then leads with the key and value that etcd expects.
	w.send("start")
	token := e.awaitEntry(2)
	w.quiet(time.Second)
	check(e.T, election.Resign(e.bound()))
	w.wantToken("leading", token)
	leader, err := election.Leader(e.bound())
	check(e.T, err)
	if kv := leader.Kvs[0]; string(kv.Key) != fmt.Sprintf("%s/%x", e.name, kv.Lease) || string(kv.Value) != "worker" {
		e.Fatalf("the leader is %s = %q with lease %x", kv.Key, kv.Value, kv.Lease)
	}

	// etcd's candidate waits for the worker, which campaigns again after its key is deleted.
	ctx, elected := e.bound(), make(chan error, 1)
	go func() { elected <- election.Campaign(ctx, "etcd") }()
	rival := e.awaitEntry(2)
	harness.Still(e.T, "a second leader", elected)
	e.forceRelease(token)
	w.expect("stopped")
	check(e.T, <-elected)
	token = e.awaitEntry(2)
	w.quiet(time.Second)
	e.wantQueue(rival, token)
	check(e.T, election.Resign(e.bound()))
	w.wantToken("leading", token)

	w.leave("release")
	e.awaitQueue(harness.Promptly)
}

func leadThroughOutage(e *env) {
	e.connect(3)
	e.setCut(true)
	w := e.spawn("lead", "worker", shortTTL)
	w.send("start")
	w.quiet(2 * time.Second)
	e.setCut(false)
	e.wantQueue(w.token("leading"))

	granted := e.rival()
	e.setBlackhole(true)
	rival := wantNoticeFirst(w, "stopped", granted)
	e.setBlackhole(false)
	token := e.awaitEntry(2)
	w.quiet(time.Second)
	e.forceRelease(rival)
	w.wantToken("leading", token)
}

func leaderLeaves(e *env, command string) {
	e.connect(3)
	w := e.spawn("lead", "worker", longTTL)
	w.send("start")
	e.wantQueue(w.token("leading"))
	w.send(command)
	w.expect("stopped")
	w.expect("done", "error")
	e.awaitQueue(harness.Promptly)
}
