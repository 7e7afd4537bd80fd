package client

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/status"
)

// LockError names the lock or election of a failed call. errors.Is and errors.As match its cause.
type LockError struct {
	Name string
	Err  error
}

// Error implements error.
func (e *LockError) Error() string {
	return fmt.Sprintf("lock %q: %s", e.Name, strings.TrimPrefix(e.Err.Error(), "client: "))
}

// Unwrap returns the cause.
func (e *LockError) Unwrap() error { return e.Err }

// GRPCStatus returns the status of a server's error unchanged, because etcd's functions recognize an error by its text.
func (e *LockError) GRPCStatus() *status.Status {
	if s, ok := status.FromError(e.Err); ok {
		return s
	}
	return nil
}

// failed returns nil if err is nil, and otherwise a *LockError.
func failed(name string, err error) error {
	if err == nil {
		return nil
	}
	return &LockError{Name: name, Err: err}
}

// NestedError is returned if the function of Do, TryDo or Lead has run, and has then failed to acquire another lock. It matches
// none of the errors that say that a function has not run: ErrNotAcquired, ErrUnavailable, ErrDifferentClusters and
// context.DeadlineExceeded. It matches all other errors that Err does.
type NestedError struct {
	// Name is the lock under which the function has run, and Err is the function's error.
	Name string
	Err  error
}

// Error implements error.
func (e *NestedError) Error() string {
	return fmt.Sprintf("the work under lock %q has started, and then failed: %v", e.Name, e.Err)
}

// Is implements errors.Is.
func (e *NestedError) Is(target error) bool {
	return !notRun(target) && !errors.Is(target, context.DeadlineExceeded) && errors.Is(e.Err, target)
}

// As implements errors.As.
func (e *NestedError) As(target any) bool { return errors.As(e.Err, target) }

// notRun reports whether only a call that has not run its function may return err.
func notRun(err error) bool {
	return errors.Is(err, ErrNotAcquired) || errors.Is(err, ErrUnavailable) || errors.Is(err, ErrDifferentClusters)
}

// resultOfWork keeps the error of a function that has run under a lock from passing for a failed acquire of that lock.
func resultOfWork(name string, err error) error {
	inner, ok := errors.AsType[*LockError](err)
	if notRun(err) || ok && errors.Is(inner, context.DeadlineExceeded) {
		return &NestedError{Name: name, Err: err}
	}
	return err
}
