package router

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

// withActivity is an oracle that reports every shard as changed up to the newest revision.
type withActivity struct{ Order }

func (o withActivity) Newest(ctx context.Context) (raft.Block, error) {
	b, err := o.Order.Newest(ctx)
	b.Activity = &raft.Activity{Floor: b.Newest}
	return b, err
}

// A read skips the leader only if the replica has applied the last revision allocated to its shard. Otherwise a write
// could later appear at or below the read's revision.
func TestShardWithAWriteInFlightIsNotQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestCluster(t, two, false)
		defer s.close(t)
		state := *s.system.State()
		state.Shards = map[uint64]system.ShardRecord{2: {ID: 2}, 3: {ID: 3}}
		s.system, s.order = fixedSystem{state}, withActivity{s.order}

		rev, finish := s.putInFlight(t, "a")
		defer finish()
		time.AfterFunc(time.Second, finish)
		if resp, err := s.Range(t.Context(), getAt("a", "", 0)); err != nil || resp.Count != 1 {
			t.Errorf("read during the put at revision %d: %v, %v", rev, resp, err)
		}

		finish()
		if now, err := s.order.Newest(t.Context()); err != nil || !s.resolveQuiet(s.routes().shards[2], now) {
			t.Errorf("the shard is not quiet even after the put: %v", err)
		}
	})
}

// A read barrier waits only for the writes to its own keys, so it says nothing about the shard's other keys.
func TestBarrierForSomeKeysDoesNotResolveOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestCluster(t, two, false)
		defer s.close(t)
		rev, finish := s.putInFlight(t, "a")
		defer finish()
		if resp, err := s.Range(t.Context(), getAt("b", "z", 0)); err != nil || resp.Header.Revision != rev {
			t.Fatalf("read of other keys: %v, %v, want revision %d", resp, err, rev)
		}

		time.AfterFunc(time.Second, finish)
		req := getAt("a", "", rev)
		req.Serializable = true
		if resp, err := s.Range(t.Context(), req); err != nil || resp.Count != 1 {
			t.Errorf("read at the put's revision: %v, %v", resp, err)
		}
	})
}
