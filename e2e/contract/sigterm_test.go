//go:build integration && clients

package contract

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// The work of a service is shorter than half its TTL.
const serviceTTL, serviceWork = 3 * time.Second, 500 * time.Millisecond

// TestSIGTERMOverlapsNoWork stops a service at random moments beside a rival. The soak tier does so 34 times for each form
// and language.
func TestSIGTERMOverlapsNoWork(t *testing.T) {
	nodes := startNodes(t, 1)
	for _, lang := range languages {
		t.Run(lang.name, func(t *testing.T) {
			var scenarios []scenario
			for _, form := range []string{"block", "grant", "lead"} {
				scenarios = append(scenarios, scenario{form, func(e *env) { terminateService(e, form) }})
			}
			runScenarios(t, env{lang: lang, command: lang.command(t), cluster: nodes}, lang.applicable(scenarios))
		})
	}
}

func terminateService(e *env, form string) {
	e.connect(1)
	journal := filepath.Join(e.TempDir(), "journal")
	stopRival := e.startRival(journal)
	rnd := rand.New(rand.NewPCG(testenv.Seed(e.T), 0))
	for range testenv.Sized(2, 34) {
		w := e.spawn("service", "service", serviceTTL, "form="+form, "journal="+journal, fmt.Sprint("work_ms=", serviceWork.Milliseconds()))
		w.send("start")
		w.expect("working")
		time.Sleep(time.Duration(rnd.Int64N(int64(2 * serviceWork))))
		check(e.T, w.signal(syscall.SIGTERM))
		w.awaitExit()
	}
	stopRival()
	text, err := os.ReadFile(journal)
	check(e.T, err)
	lines := string(text)
	e.require(strings.Contains(lines, "end\nrival\n"), "a hand-off to the rival")
	if begun, alone := strings.Count(lines, "begin\n"), strings.Count(lines, "begin\nend\n"); alone != begun {
		e.Errorf("%d of %d pieces of work were overlapped or cut short", begun-alone, begun)
	}
}

// startRival takes the lock again and again, and appends the line "rival" to the journal during each hold.
func (e *env) startRival(journal string) (stop func()) {
	ctx, cancel := context.WithCancel(e.Context())
	locks := client.New(e.etcd)
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			err := locks.Do(ctx, e.name, func(context.Context, fence.Token) error {
				defer time.Sleep(serviceWork / 5)
				return appendLine(journal, "rival")
			})
			if err != nil && ctx.Err() == nil {
				e.Errorf("the rival failed: %v", err)
			}
		}
	})
	stop = func() { cancel(); running.Wait() }
	e.Cleanup(stop)
	return stop
}

func appendLine(path, line string) error {
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(line + "\n")
	return errors.Join(err, f.Close())
}

// awaitExit discards the worker's events until it has exited.
func (w *worker) awaitExit() {
	w.e.Helper()
	for timeout := time.After(patience); ; {
		select {
		case _, running := <-w.events:
			if !running {
				return
			}
		case <-timeout:
			w.e.Fatalf("%s did not exit within %v", w.id, patience)
		}
	}
}
