//go:build integration && clients

package contract

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

func (w *goWorker) elect(context.Context) error {
	candidate := w.locks.Elect(w.name, w.id, w.ttl, func(token fence.Token) {
		if token != 0 {
			fmt.Println("leading", int64(token))
		} else {
			fmt.Println("stopped")
		}
	})
	for {
		select {
		case command := <-w.leave:
			switch command {
			case "ask":
				fmt.Println("token", int64(candidate.Token()))
			case "step_down":
				candidate.StepDown()
			case "release":
				candidate.Close()
			}
		case <-candidate.Done():
			if errors.Is(candidate.Err(), client.ErrClosed) {
				return nil
			}
			return candidate.Err()
		}
	}
}

func (w *goWorker) schedule(ctx context.Context) error {
	period, skew := w.duration("period_ms").Milliseconds(), w.duration("skew_ms")
	for {
		tick := time.Now().Add(skew).UnixMilli()/period + 1
		due := time.UnixMilli(tick * period).Add(-skew)
		select {
		case <-w.leave:
			return nil
		case <-time.After(time.Until(due)):
		}
		latest := due.Add(w.duration("late_ms"))
		trying, cancel := context.WithDeadline(ctx, latest)
		_ = w.locks.TryDo(trying, w.name, func(_ context.Context, token fence.Token) error {
			if !time.Now().After(latest) {
				fmt.Println("ran", tick, int64(token))
				<-time.After(100 * time.Millisecond)
			}
			return nil
		}, client.TTL(w.ttl), client.HoldAtLeast(w.duration("hold_at_least_ms")))
		cancel()
	}
}

func (w *goWorker) reuse(ctx context.Context) error {
	for command := range w.leave {
		err := w.locks.Do(ctx, w.name+strings.TrimPrefix(command, "lock "), func(_ context.Context, token fence.Token) error {
			fmt.Println("acquired", int64(token))
			<-w.leave
			return nil
		}, client.TTL(w.ttl))
		if err != nil {
			return err
		}
		fmt.Println("released")
	}
	return nil
}
