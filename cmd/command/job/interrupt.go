package job

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Interrupted is the cause of a context that a signal has cancelled.
type Interrupted struct { //nolint:errname // it names an event, like context.Canceled
	Signal syscall.Signal
	At     time.Time
}

// Error names the signal.
func (e Interrupted) Error() string { return e.Signal.String() + " signal received" }

// Unwrap returns context.Canceled.
func (Interrupted) Unwrap() error { return context.Canceled }

// Interruptible returns a context that SIGINT and SIGTERM cancel with the cause Interrupted. Unlike
// signal.NotifyContext, it keeps an inherited ignore, which a job's program then inherits too.
func Interruptible(parent context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(parent)
	signals, done := make(chan os.Signal, 1), make(chan struct{})
	for _, s := range []os.Signal{syscall.SIGINT, syscall.SIGTERM} {
		if !signal.Ignored(s) {
			signal.Notify(signals, s)
		}
	}
	go func() {
		defer close(done)
		select {
		case received := <-signals:
			s, _ := received.(syscall.Signal)
			cancel(Interrupted{s, time.Now()})
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel(nil)
		<-done
		signal.Stop(signals)
	}
}
