//go:build integration && soak && linux

package migration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	holders   = 7
	holderTTL = 10
)

// gaps measures the longest time between two events.
type gaps struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
}

func (g *gaps) note() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.last.IsZero() {
		g.longest = max(g.longest, time.Since(g.last))
	}
	g.last = time.Now()
}

// take waits for an event after from, and returns the longest gap since the previous call.
func (g *gaps) take(t *testing.T, what string, from time.Time, alive func() bool) (longest time.Duration) {
	t.Helper()
	await(t, what, func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		if !g.last.After(from) {
			return !alive()
		}
		longest, g.longest = g.longest, 0
		return true
	})
	return longest.Round(100 * time.Millisecond)
}

// renewalStream notes each confirmed renewal.
type renewalStream struct {
	grpc.ClientStream

	renewals *gaps
}

func (s renewalStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if resp, ok := m.(*pb.LeaseKeepAliveResponse); ok && err == nil && resp.TTL > 0 {
		s.renewals.note()
	}
	return err
}

// holder is a stock clientv3 that holds a lock of its own.
type holder struct {
	session  *concurrency.Session
	mutex    *concurrency.Mutex
	token    int64
	renewals gaps
}

func (c *cluster) hold(name string, ttl int) *holder {
	h, t := &holder{}, c.t
	client := c.connect("app", grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
		open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		stream, err := open(ctx, desc, conn, method, opts...)
		return renewalStream{stream, &h.renewals}, err
	}))
	var err error
	h.session, err = concurrency.NewSession(client, concurrency.WithTTL(ttl))
	must(t, err)
	h.mutex = concurrency.NewMutex(h.session, "locks/"+name)
	must(t, h.mutex.Lock(t.Context()))
	h.token = h.mutex.Header().Revision
	return h
}

// check fails the test unless the holder renews after from and still owns its lock. It returns the longest time between two renewals.
func (h *holder) check(t *testing.T, from time.Time) time.Duration {
	t.Helper()
	alive := func() bool { return h.session.Ctx().Err() == nil }
	longest := h.renewals.take(t, "a renewal", from, alive)
	if !alive() {
		t.Fatalf("the session of %s has ended", h.mutex.Key())
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	resp, err := h.session.Client().Get(ctx, h.mutex.Key())
	if must(t, err); len(resp.Kvs) != 1 || resp.Kvs[0].CreateRevision != h.token {
		t.Fatalf("the entry of %s, with token %d, is now %v", h.mutex.Key(), h.token, resp.Kvs)
	}
	return longest
}

// repeat sends a request until the test ends, and checks that its revision never falls. It returns the gaps between the successes.
// Its client reconnects without backoff, so the gaps are the servers' own.
func (c *cluster) repeat(op clientv3.Op) *gaps {
	successes, client := &gaps{}, c.connect("app", grpc.WithConnectParams(harness.FastReconnect))
	var wg sync.WaitGroup
	wg.Go(func() {
		for last := int64(0); timing.Sleep(c.t.Context(), 100*time.Millisecond); {
			ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
			resp, err := client.Txn(ctx).Then(op).Commit()
			if cancel(); err != nil {
				continue
			}
			if resp.Header.Revision < last {
				c.t.Errorf("revision %d follows %d", resp.Header.Revision, last)
			}
			last = resp.Header.Revision
			successes.note()
		}
	})
	c.t.Cleanup(wg.Wait)
	return successes
}

// fill writes incompressible values of 1 KiB, and returns their number.
func fill(t *testing.T, client *clientv3.Client, megabytes int) (keys int64) {
	t.Helper()
	const batch = 125
	var writers errgroup.Group
	writers.SetLimit(4)
	for first := 0; first < megabytes*1000; first += batch {
		writers.Go(func() error {
			random, value := rand.NewChaCha8([32]byte{byte(first), byte(first >> 8), byte(first >> 16)}), make([]byte, 1024)
			var puts []clientv3.Op
			for i := range batch {
				_, _ = random.Read(value) // never fails
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("data/%08d", first+i), string(value)))
			}
			_, err := client.Txn(t.Context()).Then(puts...).Commit()
			return err
		})
		keys += batch
	}
	must(t, writers.Wait())
	return keys
}
