package command

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
)

const progressInterval = 2 * time.Second

// progress prints the current step of a long command at intervals. A quick command prints nothing.
type progress struct {
	w    io.Writer
	step atomic.Pointer[string]
	// announced is set if announce has printed a line during this interval.
	announced atomic.Bool
	// stop returns after the last line. It is idempotent.
	stop func()
}

func showProgress(w io.Writer) *progress {
	ctx, cancel := context.WithCancel(context.Background())
	var printing sync.WaitGroup
	p := &progress{w: w, stop: func() {
		cancel()
		printing.Wait()
	}}
	began := time.Now()
	printing.Go(func() {
		periodic.Run(ctx, progressInterval, func() {
			if step := p.step.Load(); step != nil && !p.announced.Swap(false) {
				_, _ = fmt.Fprintf(w, "%v: %s\n", time.Since(began).Round(time.Second), *step) // the command does not depend on it
			}
		})
	})
	return p
}

func (p *progress) set(step string) { p.step.Store(&step) }

// announce is like set, but prints a new step at once. The writer must be synchronized.
func (p *progress) announce(step string) {
	if last := p.step.Load(); last == nil || *last != step {
		p.announced.Store(true)
		p.set(step)
		_, _ = fmt.Fprintln(p.w, step) // the command does not depend on it
	}
}

// writing returns w, and reports how much of a file has been written to it.
func (p *progress) writing(w io.Writer, name string) io.Writer {
	return &progressWriter{w: w, progress: p, name: name}
}

type progressWriter struct {
	w        io.Writer
	progress *progress
	name     string
	written  int64
}

func (w *progressWriter) Write(b []byte) (int, error) {
	w.written += int64(len(b))
	w.progress.set(fmt.Sprintf("writing %s: %d MiB", w.name, w.written>>20))
	return w.w.Write(b)
}

// synchronized returns streams to which a command can write while its progress is printed. They may share a writer.
func (s Streams) synchronized() Streams {
	mu := new(sync.Mutex)
	s.Out, s.Err = serialWriter{mu, s.Out}, serialWriter{mu, s.Err}
	return s
}

type serialWriter struct {
	mu *sync.Mutex
	w  io.Writer
}

// Write holds the mutex.
func (w serialWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.w.Write(b)
}
