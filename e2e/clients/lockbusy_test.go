//go:build integration

package clients

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// command returns latchkey lock for the test's lock and store.
func (l *locks) command(flags ...string) *exec.Cmd {
	l.Helper()
	args := append(append([]string{"lock", l.name}, flags...), "--", "true")
	return latchkey(l.T, &harness.Process{Addr: l.etcd.Endpoints()[0]}, args...)
}

func TestLockCommandNamesTheHolder(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		g := l.acquire(l.open(), client.As("id"), client.Metadata("host=a\n\x1b[2J"))
		want := fmt.Sprintf(`held by "host=a\n\x1b[2J" (client "id", token %v)`+"\n", g.Token())
		for _, wait := range []string{"0", "1ns", "1s"} {
			if code, _, said := outcome(l.T, l.command("--wait", wait)); code != 75 || !strings.HasSuffix(said, want) {
				l.Errorf("--wait %s: got %d, %q; want 75, %q", wait, code, said, want)
			}
		}
	})
}

func TestLockCommandAbbreviatesTheHolders(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		for i := range 12 {
			l.acquire(l.open(), client.Shared(), client.As(fmt.Sprint(i, strings.Repeat("c", 254))), client.Metadata(strings.Repeat("m", 4096)))
		}
		if code, _, said := outcome(l.T, l.command("--wait", "0")); code != 75 || !strings.HasSuffix(said, " and 9 more\n") || len(said) > 600 {
			l.Errorf("got %d, %q", code, said)
		}
	})
}

func TestLockCommandGetsAFreeLockAfterTheShortestWait(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		if code, _, said := outcome(l.T, l.command("--wait", "1ns")); code != 0 {
			l.Errorf("got %d, %q", code, said)
		}
	})
}

// waiterInOutage queues latchkey lock behind a holder, and kills the server once the lock has that many keys.
func waiterInOutage(t *testing.T, keys int64, flags ...string) *background {
	t.Helper()
	s := harness.Serve(t)
	holding(t, s.Process, "lock", "L")
	args := append(append([]string{"lock", "L", "--command-timeout", "2s"}, flags...), "--", "true")
	waiter := inBackground(t, latchkey(t, s.Process, args...))
	eventually(t, "the waiter's keys", func() bool { return s.Count("L/") == keys })
	s.Kill()
	return waiter
}

// The holder may have released the lock during the outage.
func TestLockCommandReportsAnOutageDuringItsWait(t *testing.T) {
	t.Parallel()
	waiter := waiterInOutage(t, 2, "--wait", "5s", "--ttl", "1m")
	waiter.wantExit(t, 1, "refuses connections")
}

// The command cannot know whether the server has granted its claim.
func TestLockCommandReportsAMinimumThatItCannotLift(t *testing.T) {
	t.Parallel()
	waiter := waiterInOutage(t, 3, "--hold-at-least", "1h", "--ttl", "5s") // two entries and a hold key
	waiter.wantExit(t, 1, "the lease was not renewed in time while waiting for the lock; the command did not run, but")
}
