package command

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/lock"
)

const (
	day = 24 * time.Hour
	// explainTimeout bounds the request that only improves the message for a busy lock.
	explainTimeout = time.Second
)

var (
	errNotInTime = errors.New("the lock was not acquired in time: it is held, or its shard is unavailable or refuses writes")
	errSemaphore = fmt.Errorf("a semaphore requires 1 <= --permits <= --of <= %d; %w", lock.MaxOf, errUsage)
)

// acquireFailure returns the result of run after a failed acquire.
func (f *lockFlags) acquireFailure(ctx context.Context, etcd *clientv3.Client, err error) (code int, _ error) {
	switch {
	case errors.Is(err, client.ErrNotAcquired), errors.Is(err, errNotInTime):
		return exitNotAcquired, f.explainBusy(ctx, etcd, err)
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

// explainBusy adds the reason to err if a former holder keeps the lock busy.
func (f *lockFlags) explainBusy(ctx context.Context, etcd *clientv3.Client, err error) error {
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	state, _ := latchkeyv1.NewLocksClient(etcd.ActiveConnection()).Get(ctx, &latchkeyv1.GetRequest{LockKey: f.name}) // nil after an error
	if state.GetDelayedToken() == 0 {
		return err
	}
	reason := "lock delay"
	if state.GetMinimumHold() {
		reason = "minimum hold"
	}
	left := time.Duration(state.GetDelayedMs()) * time.Millisecond
	return fmt.Errorf("%w; the %s of former holder %d ends in about %v", err, reason, state.GetDelayedToken(), left)
}
