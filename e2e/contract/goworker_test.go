//go:build integration && clients

package contract

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

// goWorkerEnv makes the test binary the Go worker.
const goWorkerEnv = "LATCHKEY_E2E_CONTRACT_WORKER"

var errThrown = errors.New("thrown on command")

type goWorker struct {
	locks    *client.Client
	name, id string
	ttl      time.Duration
	// leave receives the commands "release" and "throw".
	leave chan string
}

func runGoWorker(args []string) error {
	etcd, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(args[1], ",")})
	if err != nil {
		return err
	}
	defer etcd.Close()
	w := &goWorker{locks: client.New(etcd), name: args[2], id: args[4], leave: make(chan string, 1)}
	if w.ttl, err = time.ParseDuration(args[3] + "s"); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer w.locks.Close(ctx)
	fmt.Println("ready")
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		switch command := commands.Text(); command {
		case "start":
			go w.run(ctx, args[0])
		case "cancel":
			cancel()
		case "close":
			_ = w.locks.Close(ctx)
		default:
			w.leave <- command
		}
	}
	return nil
}

func (w *goWorker) run(ctx context.Context, mode string) {
	defer func() {
		if r := recover(); r != nil && r != any(errThrown) {
			panic(r)
		}
		fmt.Println("done")
	}()
	run := w.lock
	if mode == "lead" {
		run = w.lead
	}
	if err := run(ctx); err != nil {
		fmt.Println("error", err)
	}
}

// lock leaves its session open, so that only Release can free the lock.
func (w *goWorker) lock(ctx context.Context) error {
	session, err := w.locks.Open(ctx, w.ttl)
	if err != nil {
		return err
	}
	grant, err := session.Acquire(ctx, w.name, client.As(w.id))
	if err != nil {
		return err
	}
	defer grant.Release(ctx)
	fmt.Println("acquired", int64(grant.Token()))
	select {
	case command := <-w.leave:
		throwOn(command)
	case <-ctx.Done():
	case <-grant.Context().Done():
		if !errors.Is(grant.Lost(), client.ErrClosed) {
			fmt.Println("lost")
		}
	}
	return nil
}

func (w *goWorker) lead(ctx context.Context) error {
	return w.locks.Lead(ctx, w.name, w.id, w.ttl, func(ctx context.Context, token fence.Token) error {
		fmt.Println("leading", int64(token))
		select {
		case command := <-w.leave:
			throwOn(command)
		case <-ctx.Done():
			fmt.Println("stopped")
		}
		return nil
	})
}

func throwOn(command string) {
	if command == "throw" {
		panic(errThrown)
	}
}
