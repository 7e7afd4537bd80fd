package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// allWorkloads ends with services, whose many sessions would burden the later workloads.
	allWorkloads     = "mutex,client,do,do-services,services"
	latencyWorkloads = "mutex,client"
	// prefixes is the number of key prefixes that rig.Splits divides among the shards.
	prefixes = 256
	// sessionTTL is so long that no renewal or expiry falls into a measurement.
	sessionTTL = 10 * time.Minute
	// rotatingClients is the number of clients of a cluster if each calls all nodes in turn.
	rotatingClients = 8
)

// workload is a kind of client. Each client has a connection, which its goroutines share.
type workload struct {
	name, title string
	// goroutines and clients are per node. If clients is 0, each client calls all nodes in turn.
	goroutines, clients int
	// native selects the Go client in place of concurrency.Mutex. do selects its Dial and Do in place of a shared session.
	native, do bool
}

var workloads = []workload{
	{name: "mutex", title: "Mutex", goroutines: 128},
	{name: "client", title: "Go client", goroutines: 256, clients: 2, native: true},
	{name: "do", title: "Do", goroutines: 256, clients: 2, native: true, do: true},
	{name: "do-services", title: "Do, a connection per service", goroutines: 32, clients: 32, native: true, do: true},
	{name: "services", title: "Mutex, a connection per service", goroutines: 128, clients: 128},
}

// saturating returns the numbers of clients and goroutines that saturate a cluster.
func (w workload) saturating(nodes int) (clients, goroutines int) {
	return cmp.Or(w.clients*nodes, rotatingClients), w.goroutines * nodes
}

// cycle acquires and releases a lock.
type cycle func(ctx context.Context, name string) error

func dial(ctx context.Context, endpoints []string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Context: ctx, Endpoints: endpoints, Logger: etcdlog.New(slog.New(slog.DiscardHandler))})
}

// connect starts a client, which ends with ctx.
func (l *load) connect(ctx context.Context, w workload, endpoints []string) (cycle, error) {
	if w.do {
		locks, err := client.Dial(client.Config{Endpoints: endpoints, TTL: sessionTTL, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			return nil, err
		}
		l.closeAfter(ctx, locks.Etcd())
		return func(ctx context.Context, name string) error {
			return locks.Do(ctx, name, func(context.Context, fence.Token) error { return nil })
		}, nil
	}
	conn, err := dial(ctx, endpoints)
	if err != nil {
		return nil, err
	}
	l.closeAfter(ctx, conn)
	return w.open(ctx, conn)
}

func (l *load) closeAfter(ctx context.Context, conn *clientv3.Client) {
	l.running.Go(func() {
		<-ctx.Done()
		_ = conn.Close() // it reports only the cancellation
	})
}

// open opens a session, which is renewed until ctx ends.
func (w workload) open(ctx context.Context, conn *clientv3.Client) (cycle, error) {
	if !w.native {
		s, err := concurrency.NewSession(conn, concurrency.WithTTL(int(sessionTTL.Seconds())), concurrency.WithContext(ctx))
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context, name string) error {
			m := concurrency.NewMutex(s, name)
			if err := m.Lock(ctx); err != nil {
				return err
			}
			return m.Unlock(ctx)
		}, nil
	}
	s, err := client.New(conn).Open(ctx, sessionTTL)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = s.Close(ctx) }) // the cluster is discarded, so the lease may remain
	return func(ctx context.Context, name string) error {
		grant, err := s.Acquire(ctx, name)
		if err != nil {
			return err
		}
		return grant.Release(ctx)
	}, nil
}

// tally counts lock cycles.
type tally struct {
	times      rig.Histogram
	errors     int
	firstError error
}

// load runs lock cycles in a closed loop. It ends with the context of its start.
type load struct {
	running sync.WaitGroup

	// mu protects counted.
	mu      sync.Mutex
	counted tally
}

// start connects clients to a cluster, and starts goroutines that share them.
func (l *load) start(ctx context.Context, w workload, endpoints []string, clients, goroutines int) error {
	cycles := make([]cycle, clients)
	var connecting errgroup.Group
	for i := range cycles {
		connecting.Go(func() (err error) {
			own := endpoints
			if w.clients > 0 {
				own = endpoints[i%len(endpoints):][:1]
			}
			cycles[i], err = l.connect(ctx, w, own)
			return err
		})
	}
	if err := connecting.Wait(); err != nil {
		return fmt.Errorf("open a session: %w", err)
	}
	run := rand.Uint32() // an earlier load may have left locks behind
	for i := range goroutines {
		l.running.Go(func() { l.repeat(ctx, cycles[i%clients], fmt.Sprintf("%x-%d", run, i)) })
	}
	return nil
}

// repeat runs cycles on locks all over the keyspace. The suffix of their names keeps other goroutines off them.
func (l *load) repeat(ctx context.Context, do cycle, suffix string) {
	for ctx.Err() == nil {
		began := time.Now()
		err := do(ctx, fmt.Sprintf("bench/%02x/%s", rand.N(prefixes), suffix))
		l.count(time.Since(began), err)
		if err != nil {
			timing.Sleep(ctx, 10*time.Millisecond) // an immediate failure must not take the nodes' cores
		}
	}
}

func (l *load) count(took time.Duration, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.counted.times.Add(took)
		return
	}
	l.counted.errors++
	if l.counted.firstError == nil {
		l.counted.firstError = err
	}
}

// take returns the cycles since its previous call.
func (l *load) take() tally {
	l.mu.Lock()
	defer l.mu.Unlock()
	counted := l.counted
	l.counted = tally{}
	return counted
}
