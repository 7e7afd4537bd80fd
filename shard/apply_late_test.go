package shard

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// A command can reach the log long after the leader has checked it. These tests bypass the leader's checks, to show that
// apply rejects such a command by itself.

// applier applies commands to one uncommitted batch of an ordered shard.
type applier struct {
	*dataRun
	t *testing.T
}

func runApplier(t *testing.T, test func(applier)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		synctest.Wait()
		b := nd.db.NewBatch()
		defer func() { _ = b.Close() }()
		run := nd.data.Apply(b).(*dataRun)
		run.setDescriptor(Descriptor{Owned: keys.NewSet(keys.Span{}), Ordered: true})
		test(applier{run, t})
	})
}

// at applies a command at a revision, and returns its rejection.
func (a applier) at(rev int64, kind Kind, payload []byte) error {
	a.t.Helper()
	_, rejected, failed := a.Command(raft.Command{Kind: raft.Kind(kind), Revision: rev, Compacted: -1, Payload: payload}, true)
	if failed != nil {
		a.t.Fatal(failed)
	}
	return rejected
}

// next applies a command at the next revision, and returns its rejection.
func (a applier) next(kind Kind, payload []byte) error {
	a.t.Helper()
	return a.at(a.w.Rev()+1, kind, payload)
}

// must is like next, but fails the test if the command is rejected.
func (a applier) must(kind Kind, payload []byte) {
	a.t.Helper()
	if err := a.next(kind, payload); err != nil {
		a.t.Fatalf("command of kind %d: %v", kind, err)
	}
}

func (a applier) encode(request proto.Message) []byte {
	a.t.Helper()
	payload, err := raft.EncodeRequest(request)
	if err != nil {
		a.t.Fatal(err)
	}
	return payload
}

// preparePut returns the Prepare and the decision of a transaction that puts the key "k" here and has one other participant.
func preparePut(id commit.ID) (prepare, decide []byte) {
	key := []byte("k")
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}}
	p := commit.Prepare{ID: id, Open: id.Counter, Primary: testShard, Writes: keys.NewSet(keys.Point(key))}
	d := commit.Decision{ID: id, Shares: []commit.Share{
		{ShardID: testShard, Ops: commit.EncodeOps([]mvcc.OrderedOp{{Op: put}})}, {ShardID: testShard + 1},
	}}
	checks := appendChecks(nil, nil, nil)
	return slices.Concat(checks, p.Append(nil)), slices.Concat(checks, d.Append(nil))
}

var firstAttempt = commit.ID{Node: 1, Boot: 1, Counter: 1}

// Readers have already seen the shard's revision, so nothing may change at or below it.
func TestStaleRevisionIsRejected(t *testing.T) {
	runApplier(t, func(a applier) {
		t := a.t
		put := a.encode(&pb.PutRequest{Key: []byte("k")})
		const rev = 10
		if err := a.at(rev, KindPut, put); err != nil {
			t.Fatal(err)
		}
		for _, stale := range []int64{rev, rev - 1} {
			if err := a.at(stale, KindPut, put); !errors.Is(err, raft.ErrNotApplied) {
				t.Errorf("put at revision %d after %d: %v, want ErrNotApplied", stale, rev, err)
			}
		}
		if err := a.at(rev+1, KindPut, put); err != nil {
			t.Errorf("put at the next revision: %v", err)
		}
	})
}

// An expiry or a checkpoint names one grant of a lease, and must not affect a later grant of the same ID.
func TestLateLeaseCommandSparesALaterGrant(t *testing.T) {
	for name, kind := range map[string]Kind{"expiry": kindLeaseExpire, "atomic expiry": kindLeaseEnd, "checkpoint": kindLeaseCheckpoint} {
		t.Run(name, func(t *testing.T) {
			runApplier(t, func(a applier) {
				t := a.t
				const id = 7
				grant := a.encode(&pb.LeaseGrantRequest{ID: id, TTL: 60})
				a.must(KindLeaseGrant, grant)
				first, _ := a.d.leases.Get(id)
				a.must(KindLeaseRevoke, a.encode(&pb.LeaseRevokeRequest{ID: id}))
				a.must(KindLeaseGrant, grant)
				second, _ := a.d.leases.Get(id)

				a.must(kind, appendLeaseRef(nil, leaseRef{id, first.Incarnation, time.Second}))
				if rec, _ := a.d.leases.Get(id); rec != second {
					t.Fatalf("the first grant's command changed the second from %+v to %+v", second, rec)
				}
				a.must(kind, appendLeaseRef(nil, leaseRef{id, second.Incarnation, time.Second}))
				if rec, _ := a.d.leases.Get(id); rec == second {
					t.Error("the second grant's own command changed nothing")
				}
			})
		})
	}
}

// An abort is final on the primary shard, because other participants release their key locks when they learn of it.
func TestAbortedTransactionCannotCommit(t *testing.T) {
	prepare, decide := preparePut(firstAttempt)
	abort := commit.AppendIDs(nil, firstAttempt)
	t.Run("late Prepare", func(t *testing.T) {
		runApplier(t, func(a applier) {
			t := a.t
			a.must(kindAbort, abort)
			if err := a.next(kindPrepare, prepare); !errors.Is(err, ErrAborted) || a.w.HasAnyKeyLock() {
				t.Errorf("got %v, want ErrAborted; keys locked: %t", err, a.w.HasAnyKeyLock())
			}
		})
	})
	t.Run("late decision", func(t *testing.T) {
		runApplier(t, func(a applier) {
			t := a.t
			a.must(kindPrepare, prepare)
			a.must(kindAbort, abort)
			if err := a.next(kindDecide, decide); !errors.Is(err, ErrAborted) {
				t.Errorf("got %v, want ErrAborted", err)
			}
			if rev, ended := a.d.transactions.Outcome(firstAttempt); !ended || rev != 0 {
				t.Errorf("the outcome is revision %d, ended: %t, want an abort", rev, ended)
			}
		})
	})
}

// A prepared transaction may have committed elsewhere, so no other one may read its keys.
func TestLatePrepareCannotReadALockedKey(t *testing.T) {
	runApplier(t, func(a applier) {
		writer, _ := preparePut(firstAttempt)
		a.must(kindPrepare, writer)
		reader := commit.Prepare{ID: commit.ID{Node: 2, Boot: 1, Counter: 1}, Open: 1, Primary: testShard, Reads: keys.NewSet(keys.Point([]byte("k")))}
		if err := a.next(kindPrepare, reader.Append(appendChecks(nil, nil, nil))); !errors.Is(err, errLocked) {
			a.t.Errorf("got %v, want errLocked", err)
		}
	})
}

// A reshard copies neither key locks nor commit records. So a Prepare or a decision that overtakes a Freeze must block it.
func TestFreezeWaitsForTransactions(t *testing.T) {
	runApplier(t, func(a applier) {
		t := a.t
		prepare, decide := preparePut(firstAttempt)
		freeze := a.encode(&reshardcmd.Step{Reshard: 5})
		a.must(kindPrepare, prepare)
		if err := a.next(KindFreeze, freeze); !errors.Is(err, errUnresolved) {
			t.Fatalf("freeze with a key lock: %v", err)
		}
		a.must(kindDecide, decide)
		if err := a.next(KindFreeze, freeze); !errors.Is(err, errUnresolved) {
			t.Fatalf("freeze before the other participant has finished: %v", err)
		}
		if err := a.forgetCommitted(commit.AppendIDs(nil, firstAttempt)); err != nil {
			t.Fatal(err)
		}
		if a.must(KindFreeze, freeze); a.stage.GetPhase() != reshardcmd.Stage_PHASE_FROZEN {
			t.Errorf("the stage is %v, want frozen", a.stage)
		}
	})
}
