// Command mutex takes a lock with etcd's concurrency.Mutex, and shows why a resource must check fencing tokens.
// Worker a pauses until its lease has expired and worker b has written. The ledger then rejects a's write.
//
// Start `latchkey dev`, and run:
//
//	go run ./examples/mutex
package main

import (
	"cmp"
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

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/fence"
)

const (
	// ttl is how many seconds the lock outlives a holder that has crashed or paused. It outlasts the keepalive's detection of a frozen node.
	ttl = 30
	// shortTTL keeps the demonstration short. Only the worker that pauses uses it.
	shortTTL = 6
	// timeout bounds the first request, and the cleanup after Ctrl-C.
	timeout = 5 * time.Second
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379,127.0.0.1:2381,127.0.0.1:2383", "comma-separated `addresses` of the nodes")
	flag.Parse()
	if err := run(*endpoints); err != nil {
		fmt.Fprintln(os.Stderr, "mutex:", err)
		os.Exit(1)
	}
}

func run(endpoints string) error {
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
	return pauseHolder(ctx, etcd)
}

// withLock runs work under the lock. It cancels work's context if the session is lost.
func withLock(ctx context.Context, session *concurrency.Session, work func(context.Context, fence.Token) error) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(session.Ctx(), func() { cancel(concurrency.ErrSessionExpired) })
	defer stop()

	mutex := concurrency.NewMutex(session, "examples/ledger")
	if err := mutex.Lock(ctx); err != nil {
		return fmt.Errorf("acquire lock: %w", cmp.Or(context.Cause(ctx), err))
	}
	defer func() { err = errors.Join(err, mutex.Unlock(context.WithoutCancel(ctx))) }()
	// The token is the key's create revision. mutex.Header().Revision is not a safe token.
	resp, err := session.Client().Get(ctx, mutex.Key())
	if err != nil {
		return fmt.Errorf("read token: %w", err)
	}
	if len(resp.Kvs) == 0 {
		return concurrency.ErrSessionExpired
	}
	return work(ctx, fence.Token(resp.Kvs[0].CreateRevision))
}

// ledger is the protected resource. A real one stores the highest token with its data, as package fencesql does.
type ledger struct {
	mu      sync.Mutex // makes the check and the write one atomic step
	guard   fence.Guard
	entries []string
}

func (l *ledger) write(token fence.Token, entry string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.guard.Check("ledger", token); err != nil {
		return err
	}
	l.entries = append(l.entries, entry)
	return nil
}

// pauseHolder plays both workers, which would normally be separate processes.
func pauseHolder(ctx context.Context, etcd *clientv3.Client) error {
	a, err := concurrency.NewSession(etcd, concurrency.WithTTL(shortTTL))
	if err != nil {
		return fmt.Errorf("open session: %w", err)
	}
	defer closeSession(a)
	b, err := concurrency.NewSession(etcd, concurrency.WithTTL(ttl))
	if err != nil {
		return fmt.Errorf("open session: %w", err)
	}
	defer closeSession(b)

	var book ledger
	write := func(worker string, token fence.Token) error {
		fmt.Println(worker, "writes with token", token)
		return book.write(token, worker)
	}
	return withLock(ctx, a, func(_ context.Context, token fence.Token) error {
		if err := write("a", token); err != nil {
			return err
		}
		fmt.Printf("a pauses, and b waits up to %d s for a's lease to expire\n", shortTTL)
		a.Orphan() // a paused process renews nothing
		if err := withLock(ctx, b, func(_ context.Context, token fence.Token) error { return write("b", token) }); err != nil {
			return err
		}
		// Checking the context would not protect the ledger, because a pause can fall between the check and the write.
		fmt.Println("a resumes, and has not noticed the loss")
		err := write("a", token)
		if !errors.Is(err, fence.ErrStale) {
			return errors.Join(errors.New("the ledger did not reject the stale token"), err)
		}
		fmt.Println("the ledger rejects it:", err)
		fmt.Println("the ledger has the entries", book.entries)
		return nil
	})
}

// closeSession revokes the lease, unless the session is already lost.
func closeSession(session *concurrency.Session) {
	if session.Ctx().Err() == nil {
		_ = session.Close() // after an error, the lease expires
	}
}
