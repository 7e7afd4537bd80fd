package client

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/fence"
)

func TestDoTellsAnOutageFromABusyLock(t *testing.T) {
	t.Parallel()
	node := startCluster(t, 1)[0]
	c := dialOwned(t, node)
	_, err := c.Acquire(t.Context(), "a")
	check(t, err)
	work := func(context.Context, fence.Token) error { return nil }
	within := func(d time.Duration) context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), d)
		t.Cleanup(cancel)
		return ctx
	}
	for _, timeout := range []time.Duration{0, 4 * time.Second} {
		if err := c.Do(within(timeout), "a", work); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrUnavailable) {
			t.Errorf("a busy lock and a timeout of %v: got %v", timeout, err)
		}
	}

	awaitKeys(t, c, "a", 1)
	queued := make(chan error)
	go func() { queued <- c.Do(within(5*time.Second), "a", work) }()
	awaitKeys(t, c, "a", 2)
	node.proxy.SetBlackhole(true)
	for _, err := range []error{c.Do(within(time.Second), "b", work), c.TryDo(within(time.Second), "b", work), <-queued} {
		wantError(t, err, ErrUnavailable)
		wantError(t, err, context.DeadlineExceeded)
	}
	node.proxy.SetBlackhole(false)
	node.proxy.Reset()
}
