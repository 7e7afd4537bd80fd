// Command election runs client-go's leader election on Latchkey, without Kubernetes. Two candidates campaign at once.
// Each leads for a second and resigns, and the other takes over at its next attempt.
//
// Start `latchkey dev`, and run this in the repository's root:
//
//	go run -C adapters/k8slock ./examples/election
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"k8s.io/client-go/tools/leaderelection"

	"github.com/latchkey-db/latchkey/adapters/k8slock"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

var errDeposed = errors.New("lost the leadership")

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379,127.0.0.1:2381,127.0.0.1:2383", "comma-separated `addresses` of the nodes")
	term := flag.Duration("term", time.Second, "how long each candidate leads")
	flag.Parse()
	if err := run(*endpoints, *term); err != nil {
		fmt.Fprintln(os.Stderr, "election:", err)
		os.Exit(1)
	}
}

func run(endpoints string, term time.Duration) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	c, err := client.Dial(client.Config{Endpoints: strings.Split(endpoints, ",")})
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	defer func() { _ = c.Close(context.WithoutCancel(ctx)) }()

	// client-go would retry forever.
	first, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := c.Etcd().MemberList(first); err != nil {
		return fmt.Errorf("reach %s: %w; start `latchkey dev`, or pass -endpoints", endpoints, err)
	}

	// The candidates would normally be separate processes, named after their pods.
	names := []string{"a", "b"}
	errs := make([]error, len(names))
	var candidates sync.WaitGroup
	for i, name := range names {
		candidates.Go(func() {
			errs[i] = lead(ctx, c, name, func(ctx context.Context, token fence.Token) error {
				fmt.Println(name, "leads with token", token)
				defer fmt.Println(name, "stops leading")
				select {
				case <-time.After(term): // real work sends the token with each write
					return nil
				case <-ctx.Done():
					return fmt.Errorf("stop %s: %w", name, context.Cause(ctx))
				}
			})
		})
	}
	candidates.Wait()
	return errors.Join(errs...)
}

// lead waits to be elected, runs work, and then resigns. It cancels work's context if the leadership is lost.
// After a pause, a successor may already lead by then, so the resource must check the fencing token.
func lead(ctx context.Context, c *client.Client, name string, work func(context.Context, fence.Token) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lock, elected := k8slock.New(c, "examples/controller", name), make(chan struct{})
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: lock, LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
		ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { close(elected) },
			OnStoppedLeading: func() { cancel(errDeposed) },
		},
	})
	if err != nil {
		return fmt.Errorf("create elector: %w", err)
	}

	// ReleaseOnCancel does not wait for the work. So the elector has its own context, which ends after work has returned.
	electing, resign := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() { elector.Run(electing) })
	defer running.Wait()
	defer resign()

	select {
	case <-elected:
	case <-ctx.Done():
		return fmt.Errorf("campaign as %s: %w", name, context.Cause(ctx))
	}
	token := lock.Token()
	if token == 0 {
		return errDeposed
	}
	return work(ctx, token)
}
