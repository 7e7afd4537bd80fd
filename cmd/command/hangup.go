package command

import (
	"context"
	"os/signal"
	"syscall"
)

// cancelOnHangup lets a command clean up if its terminal closes. Under nohup, the command continues.
func cancelOnHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) {
		return ctx, func() {}
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}
