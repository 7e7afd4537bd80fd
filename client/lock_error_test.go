package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-db/latchkey/fence"
)

func TestErrorOfWorkNeverSaysThatItHasNotRun(t *testing.T) {
	for _, cause := range []error{ErrNotAcquired, ErrUnavailable, ErrDifferentClusters, context.DeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			c := newFake(t).c
			work := func(context.Context, fence.Token) error { return fmt.Errorf("%w: %w", io.EOF, failed("inner", cause)) }
			for _, err := range []error{c.Do(t.Context(), "outer", work), c.Lead(t.Context(), "outer", "me", fakeTTL, work)} {
				nested, ok := errors.AsType[*NestedError](err)
				if !ok || errors.Is(err, cause) || !errors.Is(nested.Err, cause) || !errors.Is(err, io.EOF) {
					t.Fatalf("the cause %q became %#v", cause, err)
				}
				if text := err.Error(); !strings.Contains(text, `"outer"`) || !strings.Contains(text, `"inner"`) {
					t.Errorf("%q does not name both locks", text)
				}
			}
		})
	}
}

func TestOtherErrorsOfWorkAreUnchanged(t *testing.T) {
	for _, err := range []error{nil, io.EOF, context.DeadlineExceeded, failed("inner", new(DeadlockError))} {
		if got := resultOfWork("outer", err); got != err { //nolint:errorlint // a wrapper would be a change
			t.Errorf("%v became %#v", err, got)
		}
	}
}

func TestFailedAcquireNamesItsLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		f.hold(t, "b")
		_, one := f.TryAcquire(t.Context(), "b")
		_, several := f.TryAcquireAll(t.Context(), []string{"a", "b"})
		f.failure.Store(new(rpctypes.ErrGRPCPermissionDenied))
		_, denied := f.c.Acquire(t.Context(), "b")
		for _, err := range []error{one, several, denied} {
			if named, ok := errors.AsType[*LockError](err); !ok || named.Name != "b" {
				t.Errorf("%v does not name the lock", err)
			}
		}
		wantError(t, several, ErrNotAcquired)
		wantError(t, rpctypes.Error(denied), rpctypes.ErrPermissionDenied)
	})
}
