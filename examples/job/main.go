// Command job runs a scheduled job once, although three workers try. It uses Latchkey's Go client, and follows the
// pattern in docs/develop/jobs.md. The job is due every minute, so a second run of this program in the same minute only skips.
//
// Start `latchkey dev`, and run:
//
//	go run ./examples/job
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

const (
	// maxDelay is how late a run may start. The claim lasts twice as long, which allows for clocks that differ.
	maxDelay = 30 * time.Minute
	// timeout bounds the first request and the claim. It is long enough for a node failure.
	timeout = 6 * time.Second
	// jobTimeout cancels a job that hangs.
	jobTimeout = time.Minute
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379,127.0.0.1:2381,127.0.0.1:2383", "comma-separated `addresses` of the nodes")
	var tick time.Time
	flag.TextVar(&tick, "tick", time.Now().Truncate(time.Minute), "the run's scheduled `time`, in RFC 3339 format")
	flag.Parse()
	if err := run(*endpoints, tick); err != nil {
		fmt.Fprintln(os.Stderr, "job:", err)
		os.Exit(1)
	}
}

func run(endpoints string, tick time.Time) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	locks, err := client.Dial(client.Config{Endpoints: strings.Split(endpoints, ",")})
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	// Close finishes the releases, also after Ctrl-C. After an error, the leases expire.
	defer func() { _ = locks.Close(context.WithoutCancel(ctx)) }()

	first, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, err := locks.Etcd().MemberList(first); err != nil {
		return fmt.Errorf("reach %s: %w; start `latchkey dev`, or pass -endpoints", endpoints, err)
	}

	// The workers would normally be separate processes.
	var workers errgroup.Group
	for _, name := range []string{"a", "b", "c"} {
		workers.Go(func() error {
			skipped, err := runOnce(ctx, locks, "examples/report", tick, func(ctx context.Context, token fence.Token) error {
				fmt.Println(name, "runs the report with token", token)
				select {
				case <-time.After(time.Second): // real work sends the token with each write
					return nil
				case <-ctx.Done(): // the client cancels ctx before the lease can expire
					return context.Cause(ctx)
				}
			})
			if skipped {
				fmt.Println(name, "skips: another worker has claimed the run of", tick.Format(time.TimeOnly))
			}
			return err
		})
	}
	return workers.Wait()
}

// runOnce runs job for the scheduled time tick, unless another worker has claimed that tick. No worker repeats a run
// that fails. Do not call runOnce again after an error: the claim may have taken effect, so the retry would skip silently.
func runOnce(ctx context.Context, locks *client.Client, name string, tick time.Time, job func(context.Context, fence.Token) error) (skipped bool, err error) {
	id := name + "@" + tick.UTC().Format("20060102T150405Z")
	if time.Until(tick) > 0 {
		return false, fmt.Errorf("%s is not due yet", id)
	}

	// 1. Claim the tick.
	err = claim(ctx, locks, id)
	if errors.Is(err, client.ErrNotAcquired) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("claim %s: %w", id, err)
	}

	// 2. Fail if the run is late, because an earlier claim may have ended.
	if time.Since(tick) > maxDelay {
		return false, fmt.Errorf("%s is too late: another worker may have run it", id)
	}

	// 3. Take the job's own lock. It has the fencing token, and is busy if an earlier run has not finished.
	running, cancel := context.WithTimeout(ctx, jobTimeout)
	defer cancel()
	if err := locks.TryDo(running, name, job); err != nil {
		return false, fmt.Errorf("run %s: %w", id, err)
	}
	return false, nil
}

// claim takes a lock that the server keeps busy after its release, and after a crash.
func claim(ctx context.Context, locks *client.Client, name string) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	session, err := locks.Open(ctx, client.DefaultTTL)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close(ctx) }() // after an error, the lease expires
	_, err = session.TryAcquire(ctx, name, client.HoldAtLeast(2*maxDelay))
	return err
}
