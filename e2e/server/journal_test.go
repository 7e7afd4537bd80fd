//go:build integration

package server

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

const (
	churnWorkers = 32
	// Long names seal a segment of the journal in fewer than churnSegment cycles, and still fit into it.
	churnNameLen = 500
	churnSegment = 1100
	// One lock in churnKeeps stays held, and is therefore promoted.
	churnKeeps = 8
)

// churn acquires and releases locks, and records the acknowledged outcomes.
type churn struct {
	mu sync.Mutex
	// tokens has the fencing token of each held lock, and 0 for each released one.
	tokens map[string]int64
}

// run reports each cycle until a call fails or ctx ends.
func (c *churn) run(ctx context.Context, locks latchkeyv1.LocksClient, client string, cycles chan<- struct{}) error {
	for i := 0; ; i++ {
		name := fmt.Sprintf("churn/%s-%d-%s", client, i, strings.Repeat("x", churnNameLen))[:churnNameLen]
		resp, err := locks.Acquire(ctx, &latchkeyv1.AcquireRequest{LockKey: name, ClientId: client, LeaseTimeMs: 600_000})
		if err != nil {
			return err
		}
		token := resp.Grants[0].FencingToken
		if i%churnKeeps != 0 {
			if _, err := locks.Release(ctx, &latchkeyv1.ReleaseRequest{LockKey: name, ClientId: client, FencingToken: token}); err != nil {
				return err
			}
			token = 0
		}
		c.mu.Lock()
		c.tokens[name] = token
		c.mu.Unlock()
		select {
		case cycles <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// kill kills the node under load. It returns a revision from shortly before, and the hash at that revision.
func (c *churn) kill(t *testing.T, s *harness.Served, round int) (rev int64, hash uint32) {
	t.Helper()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	locks, cycles := latchkeyv1.NewLocksClient(s.Connect()), make(chan struct{}, churnSegment)
	for worker := range churnWorkers {
		wg.Go(func() { cancel(c.run(ctx, locks, fmt.Sprintf("%d-%d", round, worker), cycles)) })
	}
	await := func(n int) {
		for range n {
			select {
			case <-cycles:
			case <-ctx.Done():
				t.Fatal(context.Cause(ctx))
			}
		}
	}
	await(churnSegment / 2)
	s.Compact(s.Revision())
	await(2 * churnSegment)
	// A flush makes the restart load young keys from the state, instead of only replaying the log.
	_, err := s.Maintenance.Defragment(s.Bound(), &pb.DefragmentRequest{})
	succeed(t, err)
	await(len(cycles) + churnSegment/2)
	rev = s.Revision()
	hash = hashAtRevision(t, s, rev)
	if round%2 == 1 {
		_, err = s.KV.Compact(s.Bound(), &pb.CompactionRequest{Revision: rev})
		succeed(t, err)
	}
	s.Kill()
	return rev, hash
}

// check compares the node's queue entries with the acknowledged outcomes.
func (c *churn) check(t *testing.T, s *harness.Served) {
	t.Helper()
	stored := make(map[string]int64)
	for _, kv := range s.Read(&pb.RangeRequest{Key: []byte("churn/"), RangeEnd: []byte("churn0")}).Kvs {
		stored[string(kv.Key[:churnNameLen])] = kv.CreateRevision
	}
	for name, token := range c.tokens {
		if stored[name] != token {
			t.Fatalf("lock %.20s has the token %d, want %d", name, stored[name], token)
		}
	}
}

func hashAtRevision(t *testing.T, s *harness.Served, rev int64) uint32 {
	t.Helper()
	resp, err := s.Maintenance.HashKV(s.Bound(), &pb.HashKVRequest{Revision: rev})
	return harness.Must(t, resp, err).Hash
}

// A node that is killed while seals and compactions promote held locks loses none of them, and revives no released one.
func TestKillDuringPromotion(t *testing.T) {
	t.Parallel()
	s, c := harness.Serve(t), &churn{tokens: make(map[string]int64)}
	for round := range 3 {
		rev, want := c.kill(t, s, round)
		s.Start()
		c.check(t, s)
		if got := hashAtRevision(t, s, rev); got != want {
			t.Fatalf("round %d: the hash at revision %d is %x, was %x", round, rev, got, want)
		}
	}
	s.Compact(s.Revision())
	s.Restart()
	c.check(t, s)
	if id, err := os.ReadFile(filepath.Join(s.Dir, "node.json")); err != nil || !strings.Contains(string(id), `"format": 6`) {
		t.Errorf("the directory does not have format 6: %v", err)
	}
}
