//go:build integration && clients

package contract

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// patience bounds each wait for which the contract sets no limit.
const patience = 30 * time.Second

// starting limits the workers that start at once, so that they do not starve running scenarios.
var starting = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)-1))

// worker is a running worker program; see the package documentation.
type worker struct {
	e      *env
	id     string
	kill   func() error
	signal func(os.Signal) error
	stdin  io.Writer
	events chan event
	// reports are the listener's events about the lock. Its other events are only counted.
	reports                   chan string
	failedRenewals, failovers atomic.Int64
	// failedOver is the endpoint of the last failover event.
	failedOver atomic.Value
}

type event struct {
	kind, text string
	at         time.Time
}

// spawn returns a worker that is ready for the command "start".
func (e *env) spawn(mode, id string, ttl time.Duration, options ...string) *worker {
	e.Helper()
	starting <- struct{}{}
	defer func() { <-starting }()
	args := slices.Concat(e.command, []string{mode, strings.Join(e.endpoints, ","), e.name, strconv.Itoa(int(ttl.Seconds())), id}, options)
	cmd := exec.CommandContext(e.Context(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(), e.lang.env...)
	log, err := os.Create(filepath.Join(e.TempDir(), "stderr"))
	check(e.T, err)
	defer log.Close()
	cmd.Stderr = log
	stdin, err := cmd.StdinPipe()
	check(e.T, err)
	stdout, err := cmd.StdoutPipe()
	check(e.T, err)
	check(e.T, cmd.Start())
	w := &worker{e: e, id: id, kill: cmd.Process.Kill, signal: cmd.Process.Signal, stdin: stdin, events: make(chan event, 1000), reports: make(chan string, 1000)}
	go func() {
		defer close(w.events)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			w.record(lines.Text())
		}
	}()
	e.Cleanup(func() {
		for ev := range w.events { // the end of the test's context kills the process
			e.Logf("%s also printed: %s %s", id, ev.kind, ev.text)
		}
		_ = cmd.Wait()
		if text, _ := os.ReadFile(log.Name()); e.Failed() && len(text) > 0 {
			e.Logf("the end of the log of %s:\n%s", id, text[max(0, len(text)-2000):])
		}
	})
	w.expect("ready")
	return w
}

func (w *worker) record(line string) {
	switch kind, text, _ := strings.Cut(line, " "); {
	case kind != "event":
		w.events <- event{kind, text, time.Now()}
	case strings.HasPrefix(text, "renewal_failed"):
		w.failedRenewals.Add(1)
	case strings.HasPrefix(text, "failover "):
		w.failedOver.Store(strings.TrimPrefix(text, "failover "))
		w.failovers.Add(1)
	default:
		w.reports <- text
	}
}

// holder returns a worker that holds the lock, and its token.
func (e *env) holder(ttl time.Duration, options ...string) (*worker, int64) {
	e.Helper()
	w := e.spawn("lock", "holder", ttl, options...)
	w.send("start")
	return w, w.token("acquired")
}

func (w *worker) send(command string) {
	w.e.Helper()
	_, err := fmt.Fprintln(w.stdin, command)
	check(w.e.T, err)
}

// next returns the next event.
func (w *worker) next() event {
	w.e.Helper()
	select {
	case ev, ok := <-w.events:
		if !ok {
			w.e.Fatalf("%s exited", w.id)
		}
		return ev
	case <-time.After(patience):
		w.e.Fatalf("%s printed nothing within %v; the queue is %v", w.id, patience, w.e.queue())
		return event{}
	}
}

// expect returns the next event, which must be of the given kind. It skips events of the ignored kinds.
func (w *worker) expect(kind string, ignored ...string) event {
	w.e.Helper()
	for {
		switch ev := w.next(); {
		case ev.kind == kind:
			return ev
		case !slices.Contains(ignored, ev.kind):
			w.e.Fatalf("%s printed %q, want %q", w.id, ev.kind+" "+ev.text, kind)
		}
	}
}

// token returns the token of the next event.
func (w *worker) token(kind string) int64 {
	w.e.Helper()
	token, err := strconv.ParseInt(w.expect(kind).text, 10, 64)
	check(w.e.T, err)
	return token
}

func (w *worker) wantToken(kind string, want int64) {
	w.e.Helper()
	if got := w.token(kind); got != want {
		w.e.Fatalf("%s has token %d, want %d", w.id, got, want)
	}
}

// quiet waits for d, and fails if the worker has printed anything.
func (w *worker) quiet(d time.Duration) {
	w.e.Helper()
	time.Sleep(d)
	select {
	case ev, ok := <-w.events:
		if !ok {
			w.e.Fatalf("%s exited", w.id)
		}
		w.e.Fatalf("%s unexpectedly printed %q, %v ago", w.id, ev.kind+" "+ev.text, time.Since(ev.at))
	default:
	}
}

func (w *worker) release() {
	w.e.Helper()
	w.send("release")
	w.expect("done")
}
