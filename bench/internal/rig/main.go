// Package rig has the shared parts of the benchmark commands: their entry point, building servers, reading
// a process's CPU time and memory, medians and charts.
package rig

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// Main runs a command with the process's arguments and standard output, and cancels it on SIGINT, SIGTERM or SIGHUP.
// If it fails, Main prints the error and exits with status 2.
func Main(name string, run func(ctx context.Context, args []string, out io.Writer) error) {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), signals...)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err == nil {
		return
	}
	if !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
	}
	os.Exit(2)
}
