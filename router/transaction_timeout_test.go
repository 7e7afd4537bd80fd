package router

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// unreliablePrimary is a shard whose first decision commits, but whose response to it is late or lost.
type unreliablePrimary struct {
	dataShard
	// respond runs after that commit. Its error replaces the response.
	respond func(context.Context) error
	// decided is set by the commit, and aborted by an Abort that returns after it.
	decided, aborted atomic.Bool
}

// withUnreliablePrimary routes the keys below "m" through an unreliablePrimary.
func (s *testCluster) withUnreliablePrimary(respond func(context.Context) error) *unreliablePrimary {
	synctest.Wait()
	shards := s.routes().shards
	p := &unreliablePrimary{dataShard: shards[2], respond: respond}
	shards[2] = p
	return p
}

func (p *unreliablePrimary) call(ctx context.Context, fn func(context.Context, leader.Leader) error) error {
	return p.dataShard.call(ctx, func(ctx context.Context, l leader.Leader) error { return fn(ctx, unreliableLeader{l, p}) })
}

type unreliableLeader struct {
	leader.Leader
	p *unreliablePrimary
}

func (l unreliableLeader) Write(ctx context.Context, commands []shard.Command, mode shard.WaitMode) []raft.Outcome {
	outcomes := l.Leader.Write(ctx, commands, mode)
	if step := commands[0].Step; outcomes[0].Err == nil && step != nil && step.Decision != nil && !l.p.decided.Swap(true) {
		outcomes[0].Err = l.p.respond(ctx)
	}
	return outcomes
}

func (l unreliableLeader) Abort(ctx context.Context, id commit.ID) (commit.Outcome, error) {
	out, err := l.Leader.Abort(ctx, id)
	l.p.aborted.Store(err == nil && l.p.decided.Load())
	return out, err
}

// lateFinishes delays the Finish commands of a primary shard, so that the participants keep their key locks.
type lateFinishes struct {
	*Router
	delay time.Duration
}

func (f lateFinishes) Finish(ctx context.Context, shardID uint64, list []commit.Finish) error {
	if !timing.Sleep(ctx, f.delay) {
		return context.Cause(ctx)
	}
	return f.Router.Finish(ctx, shardID, list)
}

// wantWrittenOnce checks that "a" and "z" were each written once, at the same revision.
func (s *testCluster) wantWrittenOnce(t *testing.T) {
	t.Helper()
	resp, err := s.Range(t.Context(), getAt("a", "zz", 0))
	if err != nil {
		t.Fatal(err)
	}
	if kvs := resp.Kvs; len(kvs) != 2 || kvs[0].Version != 1 || kvs[1].Version != 1 || kvs[0].ModRevision != kvs[1].ModRevision {
		t.Errorf("got %v, want both keys at version 1 and one revision", kvs)
	}
}

// If the response to a decision is lost, the coordinator must not abort the participants of a committed transaction.
func TestLostDecisionResponseKeepsTheCommitAtomic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestCluster(t, two, false)
		defer s.close(t)
		s.shards[2].Connect(lateFinishes{s.Router, time.Second})
		primary := s.withUnreliablePrimary(func(context.Context) error { return raft.ErrTimeout })
		if _, err := s.Txn(t.Context(), txnOf(put("a"), put("z"))); !errors.Is(err, raft.ErrTimeout) {
			t.Fatalf("got %v, want an unknown outcome", err)
		}
		time.Sleep(2 * time.Second)
		if !primary.aborted.Load() {
			t.Fatal("the coordinator did not try to abort")
		}
		s.wantWrittenOnce(t)
	})
}

// If a decision times out, the coordinator must not retry a transaction that the primary reports as committed.
func TestSlowDecisionIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestCluster(t, two, false)
		defer s.close(t)
		primary := s.withUnreliablePrimary(func(ctx context.Context) error {
			timing.Sleep(ctx, 3*firstStepTimeout)
			return context.Cause(ctx)
		})
		if _, err := s.Txn(t.Context(), txnOf(put("a"), put("z"))); err != nil {
			t.Fatal(err)
		}
		if !primary.aborted.Load() {
			t.Fatal("the coordinator did not try to abort")
		}
		s.wantWrittenOnce(t)
	})
}
