//go:build integration && clients

package contract

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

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

// eventLoopScenarios check a client whose work can block its event loop and its thread pool, and is stopped by a signal.
func eventLoopScenarios() []scenario {
	return []scenario{
		{"blocked_holder", func(e *env) { blockKeepsHold(e, "lock", "acquired") }},
		{"blocked_leader", func(e *env) { blockKeepsHold(e, "lead", "leading") }},
		{"blocked_check", func(e *env) { lossDuringBlock(e, "block", "unblocked", "lost") }},
		{"blocked_result", func(e *env) { lossDuringBlock(e, "finish", "result", "expired") }},
		{"blocked_pool", busyPoolKeepsLock},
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

func blockKeepsHold(e *env, mode, event string) {
	e.connect(3)
	w := e.spawn(mode, "worker", shortTTL)
	w.send("start")
	token := w.token(event)
	w.send(fmt.Sprint("block ", (shortTTL + expiryLag).Milliseconds()))
	w.wantText("unblocked", "held")
	e.wantQueue(token)
	w.release()
	e.wantQueue()
}

// lossDuringBlock has an outage that no message can report, because the event loop is blocked.
func lossDuringBlock(e *env, command, kind, text string) {
	e.connect(3)
	w, _ := e.holder(shortTTL)
	granted := e.rival()
	e.setCut(true)
	w.send(fmt.Sprint(command, " ", (shortTTL + expiryLag).Milliseconds()))
	w.wantText(kind, text)
	e.setCut(false)
	w.expect("done", "lost")
	_, rival := granted()
	e.wantQueue(rival)
}

// busyPoolKeepsLock makes a holder reconnect to a host name while no lookup can run.
func busyPoolKeepsLock(e *env) {
	fifo := filepath.Join(e.TempDir(), "fifo")
	check(e.T, syscall.Mkfifo(fifo, 0o600))
	e.lang.env = []string{"UV_THREADPOOL_SIZE=1"}
	e.connect(1)
	e.endpoints[0] = strings.Replace(e.endpoints[0], "127.0.0.1", "localhost", 1)
	w, token := e.holder(shortTTL, "fifo="+fifo)
	w.send("fill_pool")
	w.expect("filled")
	e.links[0].Reset()
	w.quiet(shortTTL + expiryLag)
	e.wantQueue(token)
	w.release()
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
