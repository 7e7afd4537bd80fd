package faults

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// Report collects what a run did and what was wrong.
type Report struct {
	Operations atomic.Int64
	// After is a revision at which none of the workloads' keys exists. The workloads need only the later history.
	After int64
	// outages is the total duration of the faults that stop all nodes or a shard, each until its nodes are started again.
	outages atomic.Int64
	// voterCap is held during a ShardOutage, which must spare the system shard, and during a change of the cap on its voters.
	voterCap sync.Mutex

	mu         sync.Mutex
	faults     map[string]int
	violations []string
}

// logTime is precise enough to find an event in the nodes' logs.
const logTime = "15:04:05.000"

// Violation records a broken promise.
func (r *Report) Violation(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.violations = append(r.violations, time.Now().Format(logTime)+" "+fmt.Sprintf(format, args...))
}

// Violations returns what was wrong.
func (r *Report) Violations() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]string(nil), r.violations...)
}

func (r *Report) fault(kind string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.faults == nil {
		r.faults = make(map[string]int)
	}
	r.faults[kind]++
}

// Faults returns how many faults of each kind there were.
func (r *Report) Faults() map[string]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	faults := make(map[string]int)
	maps.Copy(faults, r.faults)
	return faults
}

// reconnect has clients find a node that has come back soon.
var reconnect = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, Jitter: 0.2, MaxDelay: time.Second},
	MinConnectTimeout: time.Second,
}

// Dial returns a client of some nodes.
func Dial(endpoints ...string) (*clientv3.Client, error) {
	return clientv3.New(ClientConfig(endpoints...))
}

// dial is Dial with the cluster's TLS configuration.
func (c *Cluster) dial(endpoints ...string) (*clientv3.Client, error) {
	config := ClientConfig(endpoints...)
	config.TLS = c.tls
	return clientv3.New(config)
}

// ClientConfig returns the configuration that Dial uses.
func ClientConfig(endpoints ...string) clientv3.Config {
	return clientv3.Config{
		Endpoints: endpoints, DialTimeout: 5 * time.Second, Logger: etcdlog.New(slog.New(slog.DiscardHandler)),
		DialKeepAliveTime: 2 * time.Second, DialKeepAliveTimeout: 2 * time.Second,
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(reconnect)},
	}
}

// DialEach returns a client of each node, and what closes them all.
func DialEach(c *Cluster) (clients []*clientv3.Client, done func() error, err error) {
	done = func() error {
		var errs []error
		for _, c := range clients {
			errs = append(errs, c.Close())
		}
		return errors.Join(errs...)
	}
	for _, endpoint := range c.Endpoints() {
		client, err := c.dial(endpoint)
		if err != nil {
			return nil, done, errors.Join(err, done())
		}
		clients = append(clients, client)
	}
	return clients, done, nil
}

// attempt bounds one call of a workload: longer than a server lets a call wait.
const attempt = 10 * time.Second

// until calls fn until it returns true or an attempt has begun after ctx ended.
func until(ctx context.Context, fn func(ctx context.Context) bool) {
	for {
		try, cancel := context.WithTimeout(context.WithoutCancel(ctx), attempt)
		ok := fn(try)
		cancel()
		if ok || ctx.Err() != nil {
			return
		}
		timing.Sleep(ctx, 10*time.Millisecond)
	}
}

// check calls fn until it returns true, on a cluster that is whole. One that does not let it for
// long has broken a promise.
func (r *Report) check(ctx context.Context, what string, fn func(ctx context.Context) bool) {
	ctx, cancel := context.WithTimeout(ctx, healTimeout)
	defer cancel()
	done := false
	until(ctx, func(ctx context.Context) bool {
		done = fn(ctx)
		return done
	})
	if !done {
		r.Violation("%s can't be checked", what)
	}
}

// Workload is what clients do, and the check of what they saw.
type Workload interface {
	// Run works until ctx ends and returns when it has.
	Run(ctx context.Context)
	// Check is called when all workloads have returned and the cluster is whole.
	Check(ctx context.Context)
}
