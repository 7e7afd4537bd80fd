//go:build integration

package clients

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"testing"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// awaitOutput runs a command until its standard output matches a pattern.
func awaitOutput(t *testing.T, p *harness.Process, pattern string, args ...string) {
	t.Helper()
	want := regexp.MustCompile(pattern)
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		_, out, said := outcome(t, latchkey(t, p, args...))
		if want.MatchString(out) {
			return
		}
		if time.Since(began) > harness.LongWait {
			t.Fatalf("the output of %q does not match %s:\n%s%s", args, pattern, out, said)
		}
	}
}

func TestListByWaitPutsStandbysLast(t *testing.T) {
	t.Parallel()
	p := harness.NewProcess(t)
	locks := must(client.Dial(client.Config{Endpoints: []string{p.Addr}}))
	defer locks.Close(t.Context())
	defer locks.Elect("election", "", time.Minute, nil).Close()
	defer locks.Elect("election", "", time.Minute, nil).Close()
	holding(t, p, "lock", "leader", "--standby")
	inBackground(t, latchkey(t, p, "lock", "leader", "--standby"))
	process := regexp.QuoteMeta(fmt.Sprintf("%s:%d", must(os.Hostname()), os.Getpid()))
	standbys := `election +` + process + ` +\d+ +1 +\d+s +standby .*\nleader .* 1 +\d+s +standby .*\n$`
	awaitOutput(t, p, standbys, "locks", "ls", "--by-wait")

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 2)
	holder := must(concurrency.NewSession(locks.Etcd()))
	defer holder.Close()
	waiter := must(concurrency.NewSession(locks.Etcd()))
	defer waiter.Close()
	for _, session := range []*concurrency.Session{holder, waiter} {
		go func() { done <- concurrency.NewMutex(session, "stuck").Lock(ctx) }()
	}
	awaitOutput(t, p, `METADATA\nstuck +stuck/\w+ +\d+ +1 +\d+s +\d+s +-\n`+standbys, "locks", "ls", "--by-wait")
	cancel()
	<-done
	<-done
}

func TestMinimumHoldNamesItsFormerHolder(t *testing.T) {
	t.Parallel()
	p := harness.NewProcess(t)
	inBackground(t, latchkey(t, p, "lock", "cron", "--hold-at-least", "1h", "--metadata", "run 9", "--", "true")).wantExit(t, 0, "")
	process := regexp.QuoteMeta(must(os.Hostname())) + `:\d+`
	awaitOutput(t, p, `\nminimum hold +`+process+` .* run 9\n`, "locks", "show", "cron")
	awaitOutput(t, p, `\ncron +`+process+` \(minimum hold\) .* run 9\n`, "locks", "ls", "--holder", "run 9")
}
