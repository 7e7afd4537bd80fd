package shard

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

const healthyShard, failingShard = 8, 9

// failingShards simulates other shards, of which failingShard rejects every call at once until it recovers.
type failingShards struct {
	deadShards

	owner *Data
	// atomicEnds selects End instead of Drop.
	atomicEnds bool
	// stuck, unless 0, is a lease whose End fails even on healthyShard.
	stuck     int64
	recovered atomic.Bool
	// failures counts the failed calls, and ended the leases of the successful ones.
	failures, ended atomic.Int64
}

func (s *failingShards) Drop(_ context.Context, shardID uint64, refs []lease.Ref) error {
	return s.respond(shardID == failingShard, len(refs))
}

func (s *failingShards) End(_ context.Context, _ uint64, ref lease.Ref) error {
	return s.respond(ref.ID == s.stuck || slices.Contains(s.owner.leases.Registered(ref.ID), failingShard), 1)
}

func (s *failingShards) respond(affected bool, leases int) error {
	if affected && !s.recovered.Load() {
		s.failures.Add(1)
		return raft.ErrNotLeader
	}
	s.ended.Add(int64(leases))
	return nil
}

// expire grants the leases from first to last with keys on another shard, and marks them as ending, as their expiry does.
func (s *failingShards) expire(t *testing.T, first, last int64, registered uint64) {
	t.Helper()
	var ids []int64
	for id := first; id <= last; id++ {
		if _, err := WriteOne(t.Context(), s.owner, nil, KindLeaseGrant, &pb.LeaseGrantRequest{ID: id, TTL: 1000}); err != nil {
			t.Fatal(err)
		}
		if _, err := s.owner.Register(t.Context(), id, registered); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	s.owner.replica.Between(func() {
		b := s.owner.db.NewBatch()
		defer b.Close()
		for _, id := range ids {
			if err := s.owner.leases.SetEnding(b, id, s.atomicEnds); err != nil {
				t.Error(err)
			}
		}
	})
	s.owner.finalizer.add(ids)
	synctest.Wait()
}

// Expiry retries a failing shard about once a second per worker. That delays neither a healthy shard nor the recovery.
func TestExpiryBacksOffFromAFailingShard(t *testing.T) {
	const outage, limit = time.Minute, time.Second
	for _, tc := range []struct {
		name            string
		atomicEnds      bool
		leases, workers int64
	}{
		{"one transaction", true, 1, 1},
		{"more transactions than workers", true, 2 * maxAtomicEnds, maxAtomicEnds},
		{"separate drops", false, 10, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newDataCluster(t, 1)
				defer c.close()
				nd, _ := c.leader(0)
				s := &failingShards{owner: nd.data, atomicEnds: tc.atomicEnds}
				nd.data.Connect(s)
				time.Sleep(raft.LeadershipTick / 3) // so that no retry coincides with a tick
				s.expire(t, 1, tc.leases, failingShard)
				time.Sleep(outage)

				s.failures.Store(0)
				synctest.Sleep(outage)
				if got, most := s.failures.Load(), tc.workers*int64(outage/limit+1); got == 0 || got > most {
					t.Errorf("%d calls to the failing shard in %v, want 1 to %d", got, outage, most)
				}

				s.expire(t, tc.leases+1, tc.leases+1, healthyShard)
				if got := s.ended.Swap(0); got != 1 {
					t.Errorf("%d leases ended on the healthy shard during the outage, want 1", got)
				}

				s.recovered.Store(true)
				synctest.Sleep(limit)
				if got := s.ended.Load(); got != tc.leases {
					t.Errorf("%d leases ended within %v of the recovery, want %d", got, limit, tc.leases)
				}
			})
		})
	}
}

// A transaction can fail for a reason of its own, such as a key lock. Its backoff must not delay the rest of its lane.
func TestBackoffOfOneLeaseDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		s := &failingShards{owner: nd.data, atomicEnds: true, stuck: 1}
		nd.data.Connect(s)
		s.expire(t, 1, 1, healthyShard)
		time.Sleep(time.Minute)
		for id := int64(2); id < 6; id++ {
			s.expire(t, id, id, healthyShard)
			if got := s.ended.Swap(0); got != 1 {
				t.Errorf("lease %d did not end in time", id)
			}
		}
	})
}
