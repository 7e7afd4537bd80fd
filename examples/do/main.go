// Command do runs a function under a lock with Latchkey's Go client.
//
// Start `latchkey dev`, and run:
//
//	go run ./examples/do
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379,127.0.0.1:2381,127.0.0.1:2383", "comma-separated `addresses` of the nodes")
	flag.Parse()
	if err := run(*endpoints); err != nil {
		fmt.Fprintln(os.Stderr, "do:", err)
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

	err = locks.Do(ctx, "examples/payments", func(ctx context.Context, token fence.Token) error {
		return pay(ctx, token) // ctx ends before the lease can expire
	})
	return err
}

// pay stands for real work, which sends the token with each write.
func pay(ctx context.Context, token fence.Token) error {
	fmt.Println("paying with fencing token", token)
	return context.Cause(ctx)
}
