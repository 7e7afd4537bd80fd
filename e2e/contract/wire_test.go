//go:build integration && clients

package contract

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// wire is a TCP proxy that delays data and never drops any.
type wire struct {
	addr string
	// delay is added to the latency of the data for the client, in nanoseconds.
	delay atomic.Int64
	// paused is locked to hold all data in both directions. New connections are still accepted, as the kernel
	// does for a stopped process.
	paused sync.RWMutex
}

// newWire returns a proxy for target that calls dialed for each new connection.
func newWire(t *testing.T, target string, dialed func()) *wire {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { _ = l.Close() })
	w, ctx := &wire{addr: l.Addr().String()}, t.Context()
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			dialed()
			server, err := net.Dial("tcp", target)
			if err != nil {
				client.Close()
				continue
			}
			go w.forward(ctx, server, client, new(atomic.Int64))
			go w.forward(ctx, client, server, &w.delay)
		}
	}()
	return w
}

func (w *wire) forward(ctx context.Context, to io.WriteCloser, from io.Reader, delay *atomic.Int64) {
	var steps pipeline
	for buf := make([]byte, 4096); ; {
		n, err := from.Read(buf)
		data := bytes.Clone(buf[:n])
		steps.add(ctx, time.Now().Add(time.Duration(delay.Load())), func() {
			w.awaitResume()
			to.Write(data) // the reader of the other direction notices a failure
			if err != nil {
				to.Close()
			}
		})
		if err != nil {
			return
		}
	}
}

// pauseWires returns after d.
func pauseWires(d time.Duration, wires ...*wire) {
	for _, w := range wires {
		w.paused.Lock()
	}
	time.Sleep(d)
	for _, w := range wires {
		w.paused.Unlock()
	}
}

func (w *wire) awaitResume() {
	w.paused.RLock()
	defer w.paused.RUnlock()
}

// pipeline runs steps in order. Their waits overlap.
type pipeline struct {
	// last is closed when all steps have run.
	last chan struct{}
}

// add returns at once. The step runs when it is due or ctx has ended.
func (p *pipeline) add(ctx context.Context, due time.Time, step func()) {
	previous, done := p.last, make(chan struct{})
	p.last = done
	go func() {
		defer close(done)
		if previous != nil {
			<-previous
		}
		sleepUntil(ctx, due)
		step()
	}()
}

// sleepUntil returns false if ctx has ended.
func sleepUntil(ctx context.Context, due time.Time) bool {
	select {
	case <-time.After(time.Until(due)):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
