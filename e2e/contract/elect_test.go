//go:build integration && clients

package contract

import (
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// electScenarios check the background election.
func electScenarios() []scenario {
	return []scenario{
		{"elect_step_down", electAndStepDown}, {"elect_paused", pausedLeader}, {"elect_late_secret", lateSecret},
	}
}

func (w *worker) wantLeadership(token int64) {
	w.e.Helper()
	w.send("ask")
	w.wantToken("token", token)
}

func electAndStepDown(e *env) {
	e.connect(3)
	first := e.enqueue()
	w := e.spawn("elect", "worker", longTTL)
	w.send("start")
	token := e.awaitEntry(2)
	rival := e.enqueue()
	w.send("step_down") // a waiting candidate keeps its position
	w.wantLeadership(0)
	e.forceRelease(first)
	w.wantToken("leading", token)
	w.wantLeadership(token)

	w.send("step_down")
	w.expect("stopped")
	w.wantLeadership(0)
	e.await("the rival's turn", patience, func() bool { return e.queue()[0] == rival })
	token = e.awaitEntry(2)
	e.forceRelease(rival)
	w.wantToken("leading", token)
	w.leave("release")
	e.awaitQueue(harness.Promptly)
}

// pausedLeader is asked first thing after a pause that has outlasted its lease.
func pausedLeader(e *env) {
	e.connect(3)
	w := e.spawn("elect", "worker", shortTTL)
	w.send("start")
	w.expect("leading")
	granted := e.rival()
	check(e.T, w.signal(syscall.SIGSTOP))
	_, rival := granted()
	w.send("ask")
	check(e.T, w.signal(syscall.SIGCONT))
	if token := w.expect("token", "stopped").text; token != "0" {
		e.Fatalf("the paused leader still reports token %s", token)
	}
	e.awaitEntry(2)
	e.forceRelease(rival)
	w.expect("leading", "stopped")
	w.leave("close")
	e.awaitQueue(harness.Promptly)
}

// lateSecret gives a leader and a waiting candidate their new password only after their leases have expired.
func lateSecret(e *env) {
	file, store := e.startWithAuth()
	store("wrong")
	stranger := e.spawn("elect", "stranger", longTTL, "credentials="+file)
	stranger.send("start")
	stranger.expect("error")

	store("old")
	leader, waiter := e.spawn("lead", "leader", shortTTL, "credentials="+file), e.spawn("elect", "waiter", shortTTL, "credentials="+file)
	leader.send("start")
	leader.expect("leading")
	blocker := e.enqueue()
	waiter.send("start")
	e.awaitEntry(3)
	_, err := e.etcd.UserChangePassword(e.bound(), "worker", "new")
	check(e.T, err)
	leader.expect("stopped")
	e.awaitQueue(patience, blocker)
	leader.quiet(3 * time.Second)
	waiter.quiet(0)
	store("new")
	e.awaitEntry(3)
}
