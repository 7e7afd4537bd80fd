//go:build integration && clients

package contract

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
)

func (w *goWorker) fleet(ctx context.Context) error {
	clients, err := strconv.Atoi(w.options["clients"])
	began := time.Now()
	var services sync.WaitGroup
	for i := range clients {
		stagger := func(over time.Duration) time.Time {
			return began.Add(time.Duration(int64(over) * int64(i) / int64(clients)))
		}
		services.Go(func() {
			sleepUntil(ctx, stagger(w.ttl/4))
			fmt.Println("error", w.service(ctx, i, stagger(w.duration("period_ms"))))
		})
	}
	services.Wait()
	return err
}

// service runs one client of the fleet until it fails. Its first cycle is at due.
func (w *goWorker) service(ctx context.Context, i int, due time.Time) error {
	etcd, err := clientv3.New(w.config())
	if err != nil {
		return err
	}
	defer etcd.Close()
	session, err := w.longHold(ctx, client.New(etcd), i)
	if err != nil {
		return err
	}
	for ; sleepUntil(ctx, due); due = due.Add(w.duration("period_ms")) {
		grant, err := session.Acquire(ctx, fmt.Sprint(w.name, "/cycle-", i))
		if err != nil {
			return err
		}
		if err := grant.Release(ctx); err != nil {
			return err
		}
		fmt.Println("cycled", i)
	}
	return ctx.Err()
}

func (w *goWorker) longHold(ctx context.Context, locks *client.Client, i int) (*client.Session, error) {
	session, err := locks.Open(ctx, w.ttl)
	if err != nil {
		return nil, err
	}
	grant, err := session.Acquire(ctx, fmt.Sprint(w.name, "/hold-", i))
	if err != nil {
		return nil, err
	}
	fmt.Println("acquired", int64(grant.Token()))
	context.AfterFunc(grant.Context(), func() { fmt.Println("lost") })
	return session, nil
}

func (w *goWorker) burst(ctx context.Context) error {
	const timeout = 10 * time.Second // the default of the other clients
	session, err := w.locks.Open(ctx, w.duration("burst_ttl_ms"))
	if err != nil {
		return err
	}
	if _, err := w.longHold(ctx, w.locks, 0); err != nil {
		return err
	}
	<-w.leave
	trying, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var tries sync.WaitGroup
	var grants atomic.Int64
	locks, _ := strconv.Atoi(w.options["locks"])
	for i := range locks {
		tries.Go(func() {
			grant, err := session.TryAcquire(trying, fmt.Sprint(w.name, "/burst-", i))
			if err == nil {
				grants.Add(1)
				err = grant.Release(ctx)
			}
			if err != nil {
				fmt.Fprintln(os.Stderr, err)
			}
		})
	}
	tries.Wait()
	fmt.Println("granted", grants.Load())
	<-ctx.Done()
	return nil
}
