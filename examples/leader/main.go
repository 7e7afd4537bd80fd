// Command leader works while it leads the election "scheduler", and resigns at Ctrl-C or SIGTERM.
//
// Start a node, and run this in several terminals, each with another name:
//
//	go run ./examples/leader host-1
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: leader NAME")
		os.Exit(2)
	}
	if err := run(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "leader:", err)
		os.Exit(1)
	}
}

func run(name string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	locks, err := client.Dial(client.Config{Endpoints: []string{"127.0.0.1:2379"}})
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	defer func() { _ = locks.Close(context.WithoutCancel(ctx)) }() // after an error, the lease expires

	err = locks.Lead(ctx, "scheduler", name, 10*time.Second, work)
	if errors.Is(err, context.Cause(ctx)) {
		return nil // a signal has stopped the program
	}
	return err
}

// work runs until ctx ends, which happens if the leadership may be lost.
func work(ctx context.Context, token fence.Token) error {
	for {
		fmt.Println("leading with token", token)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
		}
	}
}
