//go:build integration && clients

package contract

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

const (
	// The work of a service outlasts any lease that is no longer renewed.
	serviceTTL, serviceWork = 3 * time.Second, 6 * time.Second
	rivalWork               = 100 * time.Millisecond
	// servicesAtOnce keeps the machine responsive enough for so short a TTL.
	servicesAtOnce = 10
)

// TestSIGTERMOverlapsNoWork stops a service at random moments beside a rival. The soak tier does so 102 times for each language.
func TestSIGTERMOverlapsNoWork(t *testing.T) {
	nodes, running := startNodes(t, 1), make(chan struct{}, servicesAtOnce)
	rnd := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	var scenarios []scenario
	for _, lang := range languages {
		command := lang.command(t)
		forms := slices.DeleteFunc([]string{"block", "grant", "lead"}, func(form string) bool { return !lang.has(form) })
		for i := range testenv.Sized(3, 102) {
			form, delay := forms[i%len(forms)], time.Duration(rnd.Int64N(int64(serviceWork+2*rivalWork)))
			if i < len(forms) {
				delay /= 4 // at least one stop of each form leaves more than a TTL of work
			}
			scenarios = append(scenarios, scenario{fmt.Sprint(lang.name, "_", form, "_", i), func(e *env) {
				running <- struct{}{}
				defer func() { <-running }()
				e.lang, e.command = lang, command
				terminateService(e, form, delay)
			}})
		}
	}
	runScenarios(t, env{cluster: nodes}, scenarios)
}

func terminateService(e *env, form string, delay time.Duration) {
	e.connect(1)
	journal := filepath.Join(e.TempDir(), "journal")
	stopRival := e.startRival(journal)
	w := e.spawn("service", "service", serviceTTL, "form="+form, "journal="+journal, fmt.Sprint("work_ms=", serviceWork.Milliseconds()))
	w.send("start")
	w.expect("working")
	time.Sleep(delay)
	check(e.T, w.signal(syscall.SIGTERM))
	w.awaitExit()
	var lines string
	e.await("a hand-off to the rival", patience, func() bool {
		text, err := os.ReadFile(journal)
		check(e.T, err)
		lines = string(text)
		return strings.HasSuffix(lines, "rival\n")
	})
	stopRival()
	if begun, alone := strings.Count(lines, "begin\n"), strings.Count(lines, "begin\nend\n"); alone != begun {
		e.Errorf("after SIGTERM at %v, %d of %d pieces of work were overlapped or cut short", delay, begun-alone, begun)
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
				defer time.Sleep(rivalWork)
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
