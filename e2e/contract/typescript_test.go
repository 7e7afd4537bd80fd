//go:build integration && clients

package contract

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

var typeScriptLacks = regexp.MustCompile(strings.Join([]string{
	`_close$`, `^stop_`, // closing a client; abortKeepsLock replaces these
	`^listener`, `^cause_pause$`, // a listener; pauseIsReported replaces the second
	`^elect`, `^transport_valid$`, // a background election
	`^hold_at_least_(several|waiter)$`, // several locks in one call
	`^hold_at_most$`, `^grant$`,
}, "|"))

func typeScriptCommand(t *testing.T) []string {
	t.Helper()
	dir, err := harness.TypeScript()
	check(t, err)
	return []string{"node", filepath.Join(dir, "test/programs/contract-worker.mjs")}
}

// eventLoopScenarios check a client whose renewals share a thread with the work, and whose work is stopped by a signal.
func eventLoopScenarios() []scenario {
	return []scenario{
		{"blocked_briefly", briefBlockKeepsLock},
		{"blocked_check", func(e *env) { longBlockLosesLock(e, "block", "unblocked", "lost") }},
		{"blocked_result", func(e *env) { longBlockLosesLock(e, "finish", "result", "expired") }},
		{"blocked_leader", blockedLeaderCampaignsAgain},
		{"paused", pauseIsReported},
		{"abort_block", func(e *env) { abortKeepsLock(e, "block") }},
		{"abort_lead", func(e *env) { abortKeepsLock(e, "lead") }},
	}
}

func (w *worker) wantText(kind, want string) {
	w.e.Helper()
	if got := w.expect(kind).text; got != want {
		w.e.Fatalf("%s printed %q, want %q", w.id, kind+" "+got, kind+" "+want)
	}
}

func briefBlockKeepsLock(e *env) {
	const ttl = 2 * shortTTL
	e.connect(3)
	w, token := e.holder(ttl)
	w.quiet(3 * time.Second) // a renewal is almost due
	w.send(fmt.Sprint("block ", (ttl * 55 / 100).Milliseconds()))
	w.wantText("unblocked", "held")
	w.quiet(ttl / 2)
	e.wantQueue(token)
	w.send("finish 0")
	w.wantText("result", "ok")
}

func longBlockLosesLock(e *env, command, kind, text string) {
	e.connect(3)
	w, _ := e.holder(shortTTL)
	granted := e.rival()
	w.send(fmt.Sprint(command, " ", (shortTTL + expiryLag).Milliseconds()))
	w.wantText(kind, text)
	w.expect("done", "lost")
	_, rival := granted()
	e.wantQueue(rival)
}

func blockedLeaderCampaignsAgain(e *env) {
	e.connect(3)
	w := e.spawn("lead", "worker", shortTTL)
	w.send("start")
	first := w.token("leading")
	w.send(fmt.Sprint("block ", (shortTTL + expiryLag).Milliseconds()))
	w.wantText("unblocked", "lost")
	w.expect("stopped")
	if second := w.token("leading"); second <= first {
		e.Errorf("the second term has token %d, and the first had %d", second, first)
	}
}

func pauseIsReported(e *env) {
	e.connect(3)
	w, _ := e.holder(shortTTL)
	check(e.T, w.signal(syscall.SIGSTOP))
	e.awaitQueue(patience)
	check(e.T, w.signal(syscall.SIGCONT))
	w.wantText("lost", "expired")
}

// abortKeepsLock has work that ignores its signal for more than a TTL.
func abortKeepsLock(e *env, form string) {
	w, token, next := e.working(form, shortTTL)
	w.send("cancel")
	w.expect("stopping")
	w.quiet(shortTTL + expiryLag)
	e.wantQueue(token, next)
	w.release()
	e.wantQueue(next)
}
