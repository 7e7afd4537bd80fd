// Command discovery registers itself as an instance of a service, and prints the list of instances whenever it changes.
// Run it in several terminals. An instance leaves the list at Ctrl-C, or ten seconds after a crash.
//
// Start `latchkey dev`, and run:
//
//	go run ./examples/discovery
package main

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
)

// prefix has one key for each instance.
const prefix = "examples/services/api/"

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379,127.0.0.1:2381,127.0.0.1:2383", "comma-separated `addresses` of the nodes")
	flag.Parse()
	if err := run(*endpoints); err != nil {
		fmt.Fprintln(os.Stderr, "discovery:", err)
		os.Exit(1)
	}
}

func run(endpoints string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	locks, err := client.Dial(client.Config{Endpoints: strings.Split(endpoints, ",")})
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	defer func() { _ = locks.Close(context.WithoutCancel(ctx)) }() // after an error, the leases expire

	first, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := locks.Etcd().MemberList(first); err != nil {
		return fmt.Errorf("reach %s: %w; start `latchkey dev`, or pass -endpoints", endpoints, err)
	}

	address := fmt.Sprint("process-", os.Getpid()) // a real service has a host and a port
	var registered sync.WaitGroup
	registered.Go(func() { retry(ctx, func() error { return register(ctx, locks, address) }) })
	retry(ctx, func() error {
		return discover(ctx, locks.Etcd(), func(addresses []string) { fmt.Println("the instances are", addresses) })
	})
	registered.Wait()
	return nil
}

// register keeps an address in the list until ctx ends or the session is lost.
func register(ctx context.Context, locks *client.Client, address string) error {
	session, err := locks.Open(ctx, client.DefaultTTL)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close(context.WithoutCancel(ctx)) }() // after an error, the lease expires
	if _, err := locks.Etcd().Put(ctx, prefix+address, address, clientv3.WithLease(session.ID())); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-session.Context().Done():
	}
	return context.Cause(session.Context())
}

// discover passes the addresses to use, at the start and after each change. It returns when a read or the watch fails.
func discover(ctx context.Context, etcd *clientv3.Client, use func(addresses []string)) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	resp, err := etcd.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	instances := make(map[string]string)
	for _, kv := range resp.Kvs {
		instances[string(kv.Key)] = string(kv.Value)
	}
	use(slices.Sorted(maps.Values(instances)))
	for changes := range etcd.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(resp.Header.Revision+1)) {
		if err := changes.Err(); err != nil {
			return err
		}
		for _, event := range changes.Events {
			if event.Type == clientv3.EventTypeDelete {
				delete(instances, string(event.Kv.Key))
			} else {
				instances[string(event.Kv.Key)] = string(event.Kv.Value)
			}
		}
		use(slices.Sorted(maps.Values(instances)))
	}
	return ctx.Err()
}

// retry repeats fn until ctx ends. It waits for a random time in between, so that a fleet does not retry in lockstep.
func retry(ctx context.Context, fn func() error) {
	for err := fn(); ctx.Err() == nil; err = fn() {
		fmt.Fprintln(os.Stderr, "retrying:", err)
		select {
		case <-time.After(time.Second + rand.N(time.Second)):
		case <-ctx.Done():
		}
	}
}
