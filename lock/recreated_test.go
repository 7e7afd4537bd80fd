package lock

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/direct"
)

// A waiter's key is deleted and created again between its turn and the linearizable check. The new key is at the end of
// the queue, and belongs to another call. The waiter must neither take it for its own nor rewrite it.
func TestLockRejectsARecreatedKey(t *testing.T) {
	runBoth(t, func(e *env) {
		e.grant(0x1, 0x9, 0x2)
		held := e.wantHeld(e.lock("l", 0x1))
		late, next := e.lock("l", 0x9), e.lock("l", 0x2)
		e.proving = func() {
			e.proving = nil
			if _, err := direct.To(e.router).DeleteRange(e.ctx(), &pb.DeleteRangeRequest{Key: []byte("l/9")}); err != nil {
				e.t.Error(err)
			}
			if _, err := direct.To(e.router).Put(e.ctx(), &pb.PutRequest{Key: []byte("l/9"), Lease: 0x9}); err != nil {
				e.t.Error(err)
			}
		}
		e.unlock(held.Key)
		e.wantErr(late, ErrLost)
		e.wantHeld(next)
		resp, err := e.router.Range(e.ctx(), &pb.RangeRequest{Key: []byte("l/9")})
		if err != nil || firstKey(resp).GetVersion() != 1 {
			e.t.Errorf("the new key is %v, %v, want it unchanged", resp.GetKvs(), err)
		}
	})
}

// The same holds for a waiter of the lock API. Its session's new entry is behind the next holder.
func TestAcquireRejectsARecreatedEntry(t *testing.T) {
	run(t, whole, func(e *env) {
		const session = 0x9
		e.grant(session)
		e.unproved = true
		held := e.granted(e.acquire(ask("holder")))
		late := e.acquire(&Request{Name: "l", Client: "late", Session: session, Wait: time.Minute})
		next := e.acquire(ask("next"))
		e.waits(late, next)
		key := []byte(e.keys("l")[1])
		e.proving = func() {
			e.proving = nil
			resp, err := direct.To(e.router).DeleteRange(e.ctx(), &pb.DeleteRangeRequest{Key: key, PrevKv: true})
			if err == nil {
				_, err = direct.To(e.router).Put(e.ctx(), &pb.PutRequest{Key: key, Value: resp.PrevKvs[0].Value, Lease: session})
			}
			if err != nil {
				e.t.Error(err)
			}
		}
		e.release(held)
		e.refused(late, ErrLost)
		e.granted(next)
	})
}

// A lease that campaigns again gets the same key with a new token. A late Proclaim with the old token must fail.
func TestProclaimRejectsARecreatedKey(t *testing.T) {
	run(t, whole, func(e *env) {
		t, name := e.t, []byte("l")
		e.grant(0x1)
		first, err := e.Campaign(e.ctx(), name, 0x1, []byte("first"))
		check(t, err)
		_, err = e.Resign(e.ctx(), first.EntryRef)
		check(t, err)
		second, err := e.Campaign(e.ctx(), name, 0x1, []byte("second"))
		check(t, err)
		if second.Key != first.Key {
			t.Fatalf("the keys differ: %q and %q", first.Key, second.Key)
		}
		if _, err := e.Proclaim(e.ctx(), first.EntryRef, []byte("late")); !errors.Is(err, ErrNotLeader) {
			t.Errorf("proclaim with the old token: %v, want ErrNotLeader", err)
		}
		if kv, _, err := e.Leader(e.ctx(), name); err != nil || string(kv.Value) != "second" {
			t.Errorf("the leader is %v, %v, want the second value", kv, err)
		}
	})
}
