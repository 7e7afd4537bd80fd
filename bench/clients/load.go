package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
)

const (
	ttl    = time.Minute
	warmup = time.Second
)

// cycle acquires and releases a lock, or serves one term of an election.
type cycle func(ctx context.Context, name string) error

// runLoad is the load program of Go.
func runLoad(ctx context.Context, args []string, out io.Writer) error {
	var endpoints, work string
	var callers, seconds int
	if _, err := fmt.Sscan(strings.Join(args, " "), &endpoints, &work, &callers, &seconds); err != nil {
		return fmt.Errorf("pass ENDPOINTS WORK CALLERS SECONDS: %w", err)
	}
	connect := latchkeyCycles
	if strings.HasPrefix(work, "rival") {
		connect = etcdCycles
	}
	cycles, err := connect(strings.Split(endpoints, ","), work, callers)
	if err != nil {
		return err
	}
	contended := strings.HasSuffix(work, "contended")
	if _, err := repeat(ctx, cycles, contended, warmup); err != nil {
		return err
	}
	s, err := repeat(ctx, cycles, contended, time.Duration(seconds)*time.Second)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(out, s.cycles, s.seconds, s.cpuSeconds)
	return err
}

// latchkeyCycles returns a cycle for each caller of one client.
func latchkeyCycles(endpoints []string, work string, callers int) (cycles []cycle, _ error) {
	locks, err := client.Dial(client.Config{Endpoints: endpoints, TTL: ttl})
	if err != nil {
		return nil, err
	}
	nothing := func(context.Context, fence.Token) error { return nil }
	do := func(ctx context.Context, name string) error { return locks.Do(ctx, name, nothing) }
	if work == "lead" {
		do = func(ctx context.Context, name string) error { return locks.Lead(ctx, name, "value", ttl, nothing) }
	}
	for range callers {
		cycles = append(cycles, do)
	}
	return cycles, nil
}

// etcdCycles is latchkeyCycles for etcd's recipes. The callers share one session, unless they must exclude each other.
func etcdCycles(endpoints []string, work string, callers int) (cycles []cycle, _ error) {
	etcd, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: etcdlog.New(slog.New(slog.DiscardHandler))})
	if err != nil {
		return nil, err
	}
	var session *concurrency.Session
	for range callers {
		if session == nil || work == "rival-contended" {
			if session, err = concurrency.NewSession(etcd, concurrency.WithTTL(int(ttl.Seconds()))); err != nil {
				return nil, err
			}
		}
		if work == "rival-lead" {
			cycles = append(cycles, electionCycle(session))
		} else {
			cycles = append(cycles, mutexCycle(session))
		}
	}
	return cycles, nil
}

func mutexCycle(session *concurrency.Session) cycle {
	return func(ctx context.Context, name string) error {
		m := concurrency.NewMutex(session, name)
		if err := m.Lock(ctx); err != nil {
			return err
		}
		return m.Unlock(ctx)
	}
}

func electionCycle(session *concurrency.Session) cycle {
	return func(ctx context.Context, name string) error {
		e := concurrency.NewElection(session, name)
		if err := e.Campaign(ctx, "value"); err != nil {
			return err
		}
		return e.Resign(ctx)
	}
}

// repeat runs the cycles concurrently, each in a closed loop. Unless they contend, no two use the same name.
func repeat(ctx context.Context, cycles []cycle, contended bool, length time.Duration) (sample, error) {
	var count atomic.Int64
	var callers errgroup.Group
	began, used := time.Now(), rig.OwnCPU()
	for i, do := range cycles {
		callers.Go(func() error {
			for name := prefix(0) + "contended"; time.Since(began) < length; count.Add(1) {
				if !contended {
					name = prefix(rand.N(prefixes)) + strconv.Itoa(i)
				}
				if err := do(ctx, name); err != nil {
					return err
				}
			}
			return nil
		})
	}
	err := callers.Wait()
	return sample{float64(count.Load()), time.Since(began).Seconds(), (rig.OwnCPU() - used).Seconds()}, err
}
