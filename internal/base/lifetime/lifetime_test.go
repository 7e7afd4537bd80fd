package lifetime_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
)

func TestStopWaitsForGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		finished := false
		l := lifetime.Start(func(ctx context.Context) {
			<-ctx.Done()
			time.Sleep(time.Hour)
			finished = true
		})
		l.Stop()
		if !finished {
			t.Error("Stop returned before the goroutine")
		}
		l.Stop()
	})
}

func TestCancelKeepsItsCauseAndRejectsGoroutines(t *testing.T) {
	cause := errors.New("shutting down")
	l := lifetime.New(t.Context())
	l.Cancel(cause)
	if l.Go(func(context.Context) { t.Error("a goroutine started after Cancel") }) {
		t.Error("Go returned true after Cancel")
	}
	l.Stop()
	if got := context.Cause(l.Context()); !errors.Is(got, cause) {
		t.Errorf("the cause is %v, want %v", got, cause)
	}
}
