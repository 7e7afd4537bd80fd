// Command election elects a leader with etcd's concurrency.Election. Three candidates campaign at once.
// Each leads for a second and resigns, and the next one takes over.
//
// Start `latchkey dev`, and run:
//
//	go run ./examples/election
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"
)

const (
	// ttl is how many seconds the others wait for a leader that has crashed. It outlasts the keepalive's detection of a frozen node.
	ttl = 30
	// timeout bounds the first request, and the cleanup after Ctrl-C.
	timeout = 5 * time.Second
)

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
	etcd, err := clientv3.New(clientv3.Config{
		Endpoints: strings.Split(endpoints, ","),
		// Without a keepalive, the client waits forever for a node that has frozen.
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 3 * time.Second,
	})
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	defer func() { _ = etcd.Close() }()
	// Package concurrency cleans up without a deadline. Closing the client ends that wait if the cluster is down.
	context.AfterFunc(ctx, func() { time.AfterFunc(timeout, func() { _ = etcd.Close() }) })

	first, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, err := etcd.MemberList(first); err != nil {
		return fmt.Errorf("reach %s: %w; start `latchkey dev`, or pass -endpoints", endpoints, err)
	}

	// The candidates would normally be separate processes.
	var candidates errgroup.Group
	for _, name := range []string{"a", "b", "c"} {
		candidates.Go(func() error {
			return lead(ctx, etcd, name, func(ctx context.Context, token int64) error {
				fmt.Println(name, "leads with token", token)
				defer fmt.Println(name, "stops leading")
				select {
				case <-time.After(term): // real work sends the token with each write
					return nil
				case <-ctx.Done():
					return context.Cause(ctx)
				}
			})
		})
	}
	return candidates.Wait()
}

// lead waits to be elected, runs work, and then resigns. It cancels work's context if the session is lost.
// A successor may already lead by then, so the resource must check the fencing token.
func lead(ctx context.Context, etcd *clientv3.Client, name string, work func(ctx context.Context, token int64) error) error {
	session, err := concurrency.NewSession(etcd, concurrency.WithTTL(ttl))
	if err != nil {
		return fmt.Errorf("open session: %w", err)
	}
	// Close resigns by revoking the lease. After an error, the lease expires.
	defer func() { _ = session.Close() }()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(session.Ctx(), func() { cancel(concurrency.ErrSessionExpired) })
	defer stop()

	election := concurrency.NewElection(session, "examples/leader")
	if err := election.Campaign(ctx, name); err != nil {
		return fmt.Errorf("campaign: %w", cmp.Or(context.Cause(ctx), err))
	}
	// Campaign also succeeds if the lease has expired during the wait. Proclaim fails then.
	if err := election.Proclaim(ctx, name); err != nil {
		return fmt.Errorf("confirm leadership: %w", err)
	}
	return work(ctx, election.Rev())
}
