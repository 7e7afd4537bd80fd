package command

import (
	"context"
	"errors"
	"os/signal"
	"syscall"

	"github.com/latchkey-db/latchkey/cmd/command/job"
)

// signalError makes the process die from a signal. The wrapped error has the exit code for a process that cannot.
type signalError struct {
	signal syscall.Signal
	error
}

// Unwrap returns the wrapped error.
func (e *signalError) Unwrap() error { return e.error }

// Main runs a subcommand as the process's only task, and returns its exit code. SIGINT and SIGTERM cancel the
// subcommand. If a signal has ended the lock command or its program, the process dies from that signal.
func Main(args []string, s Streams) int {
	if moved, _ := hoist(args); moved[0] != "lock" {
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		return Run(ctx, args, s)
	}
	ctx, stop := job.Interruptible(context.Background())
	defer stop()
	err := dispatch(ctx, args, s)
	if fatal, ok := errors.AsType[*signalError](err); ok {
		job.Die(fatal.signal)
	}
	return exitCode(err)
}
