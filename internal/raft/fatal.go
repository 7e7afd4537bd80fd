package raft

import (
	"errors"
	"fmt"
	"runtime"
	"syscall"

	"github.com/latchkey-db/latchkey/internal/base/invariant"
)

// The process exits at once if it cannot write its log or state. It must not acknowledge data that it has not stored,
// and a file's content is unknown after a failed fsync. The storage engines and dragonboat panic with the error, which
// HostConfig.Fatal turns into a message for operators.

// errDiskAdvice tells an operator how to respond to a disk error.
const errDiskAdvice = "check the disk that holds the data directory and its free space, then start the node again"

// diskError adds errDiskAdvice to an error.
type diskError struct{ err error }

// Error returns the underlying error's text, followed by advice for the operator.
func (e *diskError) Error() string { return e.err.Error() + "; " + errDiskAdvice }

// Unwrap returns the failure.
func (e *diskError) Unwrap() error { return e.err }

// diskFailed wraps a write error with the failed operation and errDiskAdvice.
func diskFailed(doing string, err error) error {
	return fmt.Errorf("%s: %w", doing, &diskError{err})
}

// withDiskAdvice adds errDiskAdvice to a system call error, unless it is already there. Errors from dragonboat's
// snapshot files arrive without it.
func withDiskAdvice(err error) error {
	if !errors.As(err, new(syscall.Errno)) || errors.As(err, new(*diskError)) {
		return err
	}
	return &diskError{err}
}

// endOnPanic must be deferred around storage writes. If a storage engine panics with an error, it passes that error to
// fatal. Other panics propagate.
func endOnPanic(fatal func(error), doing string) {
	endPanic(recover(), fatal, doing)
}

// endPanic passes the storage error in the recovered value v, if any, to fatal, and then resumes the panic.
func endPanic(v any, fatal func(error), doing string) {
	if v == nil {
		return
	}
	if err := storageError(v); err != nil && fatal != nil {
		fatal(diskFailed(doing, err))
	}
	panic(v) //nolint:forbidigo // the process must end
}

// storageError returns the error in a panic's value, or nil if the panic indicates a bug.
func storageError(v any) error {
	err, ok := v.(error)
	var fault runtime.Error
	var violated *invariant.ViolatedError
	if !ok || errors.As(err, &fault) || errors.As(err, &violated) {
		return nil
	}
	return err
}
