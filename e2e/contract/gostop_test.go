//go:build integration && clients

package contract

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

// hold runs work once, in the form block, grant or lead.
func (w *goWorker) hold(ctx context.Context, work func(context.Context, fence.Token) error) error {
	opts := []client.Option{client.TTL(w.ttl), client.HoldAtMost(w.duration("hold_at_most_ms"))}
	switch w.options["form"] {
	case "block":
		return w.locks.Do(ctx, w.name, work, opts...)
	case "lead":
		return w.locks.Lead(ctx, w.name, w.id, w.ttl, work)
	}
	grant, err := w.locks.Acquire(ctx, w.name, opts...)
	if err != nil {
		return err
	}
	defer grant.Release(ctx)
	return work(grant.Context(), grant.Token())
}

// closeAndReport closes the client in mode "work".
func (w *goWorker) closeAndReport() {
	if err := w.locks.Close(context.Background()); err != nil {
		fmt.Println("close_failed", err)
	} else {
		fmt.Println("closed")
	}
}

func (w *goWorker) work(ctx context.Context) error {
	switch w.options["form"] {
	case "elect":
		w.workAsCandidate()
	case "orphan":
		return w.workAsOrphan(ctx)
	default:
		_ = w.hold(ctx, func(ctx context.Context, token fence.Token) error {
			fmt.Println("acquired", int64(token))
			defer context.AfterFunc(ctx, func() { fmt.Println("stopping") })()
			for <-w.leave == "close_inside" {
				w.closeAndReport()
			}
			return nil
		})
	}
	return nil
}

func (w *goWorker) workAsCandidate() {
	released := make(chan struct{})
	defer close(released)
	candidate := w.locks.Elect(w.name, w.id, w.ttl, func(token fence.Token) {
		if token != 0 {
			fmt.Println("acquired", int64(token))
			return
		}
		fmt.Println("stopping")
		<-released
	})
	for <-w.leave == "step_down" {
		candidate.StepDown()
	}
}

func (w *goWorker) workAsOrphan(ctx context.Context) (err error) {
	var acquiring sync.WaitGroup
	acquiring.Go(func() {
		var grant *client.Grant
		if grant, err = w.locks.Acquire(ctx, w.name, client.TTL(w.ttl)); err == nil {
			fmt.Println("acquired", int64(grant.Token()))
		}
	})
	acquiring.Wait()
	runtime.GC()
	<-w.leave
	return err
}

func (w *goWorker) serveUntilSIGTERM(ctx context.Context) error {
	terminated, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	work := func(context.Context, fence.Token) error {
		err := appendLine(w.options["journal"], "begin")
		fmt.Println("working")
		time.Sleep(w.duration("work_ms"))
		return errors.Join(err, appendLine(w.options["journal"], "end"))
	}
	var worker sync.WaitGroup
	worker.Go(func() {
		for terminated.Err() == nil {
			_ = w.hold(ctx, work)
		}
	})
	<-terminated.Done()
	_ = w.locks.Close(ctx)
	worker.Wait()
	os.Exit(0)
	return nil
}

func (w *goWorker) claim(ctx context.Context) error {
	for <-w.leave == "try" {
		var token fence.Token
		trying, cancel := context.WithTimeout(ctx, w.duration("wait_ms"))
		err := w.locks.TryDo(trying, w.name, func(_ context.Context, t fence.Token) error {
			token = t
			return nil
		}, client.TTL(w.ttl), client.HoldAtLeast(w.duration("hold_at_least_ms")))
		cancel()
		switch {
		case err == nil:
			fmt.Println("ran", int64(token))
		case errors.Is(err, client.ErrNotAcquired):
			fmt.Println("skipped")
		default:
			fmt.Println("error", err)
		}
	}
	return nil
}

func (w *goWorker) nested(ctx context.Context) error {
	err := w.locks.TryDo(ctx, w.name, func(ctx context.Context, _ fence.Token) error {
		fmt.Println("ran")
		return w.locks.TryDo(ctx, w.options["also"], func(context.Context, fence.Token) error { return nil })
	})
	if errors.Is(err, client.ErrNotAcquired) {
		fmt.Println("not_acquired", err)
		return nil
	}
	return err
}
