// Command config follows a configuration value with a watch. It prints the value at the start and after each
// change, until you press Ctrl-C. To change the value, run `etcdctl put examples/config VALUE`.
//
// Start `latchkey dev`, and run:
//
//	go run ./examples/config
package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379,127.0.0.1:2381,127.0.0.1:2383", "comma-separated `addresses` of the nodes")
	flag.Parse()
	if err := run(*endpoints); err != nil {
		fmt.Fprintln(os.Stderr, "config:", err)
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

	for ctx.Err() == nil {
		err := follow(ctx, locks.Etcd(), "examples/config", func(value []byte) {
			fmt.Printf("the configuration is %q\n", value)
		})
		if ctx.Err() == nil {
			fmt.Fprintln(os.Stderr, "keeping the last configuration, and reading it again:", err)
		}
		pause(ctx)
	}
	return nil
}

// follow passes a key's value to apply, and then each new value. A missing key has an empty value. It returns when
// the watch fails, for example after a compaction.
func follow(ctx context.Context, etcd *clientv3.Client, key string, apply func(value []byte)) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	resp, err := etcd.Get(ctx, key)
	if err != nil {
		return err
	}
	var value []byte
	if len(resp.Kvs) > 0 {
		value = resp.Kvs[0].Value
	}
	apply(value)
	for changes := range etcd.Watch(ctx, key, clientv3.WithRev(resp.Header.Revision+1)) {
		if err := changes.Err(); err != nil {
			return err
		}
		for _, event := range changes.Events {
			apply(event.Kv.Value)
		}
	}
	return ctx.Err()
}

// pause waits for a random time, so that a fleet does not retry in lockstep.
func pause(ctx context.Context) {
	select {
	case <-time.After(time.Second + rand.N(time.Second)):
	case <-ctx.Done():
	}
}
