package sim

import (
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/test/direct"
)

// abreast calls fn for the leases 1 to count, many at a time.
func abreast(tb testing.TB, count int, fn func(id int64) error) {
	tb.Helper()
	var g errgroup.Group
	g.SetLimit(500)
	for id := int64(1); id <= int64(count); id++ {
		g.Go(func() error { return fn(id) })
	}
	if err := g.Wait(); err != nil {
		tb.Fatal(err)
	}
}

// use is a client that puts a key and renews a lease all the time.
type use struct {
	stop chan struct{}
	wg   sync.WaitGroup

	mu sync.Mutex
	// puts counts those that have been answered; protected by mu.
	puts uint64
	// slowestPut and slowestRenewal may be read when the client has ended.
	slowestPut, slowestRenewal time.Duration
}

func (p *process) use(tb testing.TB, id int64, key string) *use {
	tb.Helper()
	u := &use{stop: make(chan struct{})}
	u.wg.Go(func() {
		t := time.NewTicker(50 * time.Millisecond)
		defer t.Stop()
		for {
			began := time.Now()
			if ttl, err := p.router.LeaseRenew(tb.Context(), id, nil); err != nil || ttl.TTL == 0 {
				tb.Errorf("renewal: %v, %v", ttl, err)
			}
			put := time.Now()
			u.slowestRenewal = max(u.slowestRenewal, put.Sub(began))
			if _, err := direct.To(p.router).Put(tb.Context(), &pb.PutRequest{Key: []byte(key)}); err != nil {
				tb.Errorf("put: %v", err)
			}
			u.slowestPut = max(u.slowestPut, time.Since(put))
			u.mu.Lock()
			u.puts++
			u.mu.Unlock()
			select {
			case <-t.C:
			case <-u.stop:
				return
			}
		}
	})
	return u
}

func (u *use) putsSoFar() uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.puts
}

func (u *use) end() {
	close(u.stop)
	u.wg.Wait()
}
