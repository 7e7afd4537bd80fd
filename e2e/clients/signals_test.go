//go:build integration && linux

package clients

import (
	"os"
	"os/signal"
	"syscall"
)

// If the tests run under nohup or in the background, their children would inherit the ignore of SIGHUP or SIGINT. The
// children get the default action for a signal that this process catches.
func init() {
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
}
