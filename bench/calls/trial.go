package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

const (
	// shortQuiet lets the work that follows a response end. longQuiet also outlasts etcd's batch interval of 100 ms.
	shortQuiet = 2 * time.Millisecond
	longQuiet  = 110 * time.Millisecond
)

// trial is one run of a row on one cluster. It keeps its first failure, and then times nothing more.
type trial struct {
	*cluster
	shapes
	ctx context.Context //nolint:containedctx // a trial is the scope of its calls, as a testing.B is
	// via is the row's interface. Preparations use the cluster's gRPC connection.
	via grpc.ClientConnInterface
	// calls is the number of calls to time, and size the row's size.
	calls, size int
	// large is set if background work that follows the calls is awaited and counted.
	large bool

	// result is the CPU time per call in microseconds, unless the row names another unit. took is the time of the calls.
	result float64
	took   time.Duration

	mu  sync.Mutex
	err error // protected by mu
}

func (t *trial) perform(ctx context.Context, r row) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	t.ctx, t.via = ctx, r.via.connect(t.cluster)
	r.run(t)
	if t.ok(nil) && t.result <= 0 {
		t.ok(errors.New("the row measured nothing"))
	}
}

// ok records an error, and reports whether the trial has had none.
func (t *trial) ok(err error) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.err == nil {
		t.err = err
	}
	return t.err == nil
}

// check is like ok, and also fails the trial unless the response was right.
func (t *trial) check(err error, right bool) bool {
	if err == nil && !right {
		_, file, line, _ := runtime.Caller(1)
		err = fmt.Errorf("the response fails the check at %s:%d", file, line)
	}
	return t.ok(err)
}

// each times the trial's calls, one after the other.
func (t *trial) each(call func(i int)) { t.concurrently(1, call) }

// concurrently times the trial's calls from several goroutines.
func (t *trial) concurrently(goroutines int, call func(i int)) {
	quiet := shortQuiet
	if t.large {
		quiet = longQuiet
	}
	if !t.ok(t.settle(t.ctx, quiet)) {
		return
	}
	before, err := t.cpu()
	t.ok(err)
	began := time.Now()
	t.spread(goroutines, t.calls, call)
	t.took = time.Since(began)
	if t.large {
		t.ok(t.settle(t.ctx, quiet))
	} else {
		time.Sleep(quiet) // the kernel adds a running thread's time only when it stops, or at a tick
	}
	after, err := t.cpu()
	t.ok(err)
	t.result = (after - before).Seconds() * 1e6 / float64(t.calls)
}

// spread calls f for 0 to n-1 from several goroutines, until the trial fails.
func (t *trial) spread(goroutines, n int, f func(i int)) {
	var next atomic.Int64
	var all sync.WaitGroup
	for range min(goroutines, n) {
		all.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && t.ok(nil); i = int(next.Add(1)) - 1 {
				f(i)
			}
		})
	}
	all.Wait()
}

// many prepares n things concurrently, without timing that.
func many[T any](t *trial, n int, prepare func(i int) T) []T {
	things := make([]T, n)
	t.spread(64, n, func(i int) { things[i] = prepare(i) })
	return things
}

// shared returns the result of a preparation that runs once per cluster.
func shared[T any](t *trial, name string, prepare func() T) T {
	result, ok := t.prepared[name].(T)
	if !ok {
		result = prepare()
		if t.ok(t.settle(t.ctx, longQuiet/4)) {
			t.prepared[name] = result
		}
	}
	return result
}

// fresh returns the first of n consecutive key numbers that no trial on this cluster has used.
func (t *trial) fresh(n int) int {
	const above = 1 << 30 // the keys of fixtures
	t.serial += n
	return above + t.serial - n
}

func (t *trial) kv() pb.KVClient                   { return pb.NewKVClient(t.via) }
func (t *trial) lease() pb.LeaseClient             { return pb.NewLeaseClient(t.via) }
func (t *trial) auth() pb.AuthClient               { return pb.NewAuthClient(t.via) }
func (t *trial) maintenance() pb.MaintenanceClient { return pb.NewMaintenanceClient(t.via) }
func (t *trial) locks() latchkeyv1.LocksClient     { return latchkeyv1.NewLocksClient(t.via) }
