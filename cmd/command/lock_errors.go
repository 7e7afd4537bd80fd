package command

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/lock"
)

const day = 24 * time.Hour

var errSemaphore = fmt.Errorf("a semaphore requires 1 <= --permits <= --of <= %d; %w", lock.MaxOf, errUsage)

// acquireFailure returns the result of run after it has failed to open a session or to acquire the lock.
func (f *lockFlags) acquireFailure(ctx context.Context, c *client.Client, err error) (code int, _ error) {
	switch {
	case errors.Is(err, client.ErrNotAcquired), errors.Is(err, errStillBusy):
		return exitNotAcquired, f.explainBusy(ctx, c, err)
	case errors.Is(err, errNoAnswer) && f.refusals.latest.Load() != nil:
		return 0, reword(err, "the cluster did not accept the request in time") // diagnose adds the refusal
	case errors.Is(err, client.ErrExpired):
		return 0, reword(err, "the lease was not renewed in time while waiting for the lock")
	case status.Convert(err).Message() == apierr.Text(apierr.ErrNoSession):
		return 0, reword(err, fmt.Sprintf("the lease ended while waiting for lock %q; run the command again", f.name))
	case errors.As(err, new(*client.DeadlockError)):
		return exitNotAcquired, err
	case errors.Is(err, client.ErrOption):
		return exitUsage, fmt.Errorf("%w; %w", err, errUsage)
	case status.Code(err) == codes.InvalidArgument:
		if exceeded := f.checkLimits(); exceeded != nil {
			return exitUsage, exceeded
		}
	}
	return 0, err
}

// withUnliftedMinimum returns the failure of a command that has not run. If liftErr shows that the minimum hold
// may remain, it adds the remedy.
func withUnliftedMinimum(failure, liftErr error) error {
	if liftErr == nil {
		return failure
	}
	return fmt.Errorf("%w; the command did not run, but the lock may stay busy for --hold-at-least: free it with latchkey locks force-release", failure)
}

// checkLimits names an argument that exceeds a limit of the lock API. It runs only after a rejection, because etcd
// accepts such arguments.
func (f *lockFlags) checkLimits() error {
	for _, arg := range []struct {
		name, value string
		limit       int
	}{
		{"the lock name", f.name, lock.MaxName},
		{"--client", f.client, lock.MaxClient},
		{"--metadata", f.metadata, lock.MaxMetadata},
	} {
		if len(arg.value) > arg.limit {
			return fmt.Errorf("%s has %d bytes, but the limit is %d; %w", arg.name, len(arg.value), arg.limit, errUsage)
		}
	}
	if f.of > lock.MaxOf {
		return errSemaphore
	}
	return nil
}
