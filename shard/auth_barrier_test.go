package shard

import (
	"errors"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// The auth epoch barrier rejects commands from earlier epochs, but only while it is enforced.
func TestAuthBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		nd.grant(t, 7, 60)
		requests := []struct {
			kind    Kind
			request proto.Message
		}{
			{KindPut, &pb.PutRequest{Key: []byte("k")}},
			{KindDeleteRange, &pb.DeleteRangeRequest{Key: []byte("k")}},
			{KindTxn, &pb.TxnRequest{}},
		}
		plain, authorized := Precondition{}, func(epoch uint64) Precondition { return Precondition{Epoch: epoch} }
		for _, step := range []struct {
			raise       AuthBarrier
			authBarrier AuthBarrier
			pass        []Precondition
			turn        []Precondition
		}{
			{AuthBarrier{}, AuthBarrier{}, []Precondition{plain, authorized(1)}, nil},
			{AuthBarrier{3, true}, AuthBarrier{3, true}, []Precondition{authorized(3), authorized(4)}, []Precondition{plain, authorized(1), authorized(2)}},
			{AuthBarrier{2, false}, AuthBarrier{3, true}, []Precondition{authorized(3)}, []Precondition{plain, authorized(2)}},
			{AuthBarrier{3, false}, AuthBarrier{3, true}, []Precondition{authorized(3)}, []Precondition{plain, authorized(2)}},
			{AuthBarrier{4, false}, AuthBarrier{4, false}, []Precondition{plain, authorized(2), authorized(9)}, nil},
			{AuthBarrier{5, true}, AuthBarrier{5, true}, []Precondition{authorized(5)}, []Precondition{plain, authorized(4)}},
		} {
			if _, err := nd.data.Raise(t.Context(), step.raise); err != nil {
				t.Fatal(err)
			}
			if got := nd.data.AuthBarrier(); got != step.authBarrier {
				t.Errorf("fence %+v after %+v, want %+v", got, step.raise, step.authBarrier)
			}
			for _, r := range requests {
				for _, g := range step.pass {
					if err := nd.sendAs(t, g, r.kind, r.request); err != nil {
						t.Errorf("%+v: kind %d of guard %+v: %v", step.authBarrier, r.kind, g, err)
					}
				}
				for _, g := range step.turn {
					if err := nd.sendAs(t, g, r.kind, r.request); !errors.Is(err, ErrOutdated) {
						t.Errorf("%+v: kind %d of guard %+v: %v", step.authBarrier, r.kind, g, err)
					}
				}
			}
		}
		if err := nd.sendAs(t, plain, KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: 7}); !errors.Is(err, ErrOutdated) {
			t.Errorf("the end of a lease passed the fence: %v", err)
		}
		nd.grant(t, 8, 60)
		if err := nd.sendAs(t, plain, KindCompact, &pb.CompactionRequest{Revision: 1}); err != nil {
			t.Errorf("compaction: %v", err)
		}
	})
}

// sendAs sends a request with a Precondition, or without one if the Precondition is zero.
func (nd *testNode) sendAs(tb testing.TB, g Precondition, kind Kind, request proto.Message) error {
	tb.Helper()
	var err error
	if g.Epoch == 0 {
		_, err = WriteOne(tb.Context(), nd.data, nil, kind, request)
	} else {
		_, err = WriteOne(tb.Context(), nd.data, &g, kind, request)
	}
	return err
}

// Permissions for a lease's keys are checked at apply.
func TestPreconditionOfLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		nd.grant(t, 1, 60)
		mine := keys.NewSet(keys.Span{Start: []byte("mine/"), End: []byte("mine0")})
		put := &pb.PutRequest{Key: []byte("mine/a"), Lease: 1}
		send := func(kind Kind, request proto.Message, leases ...int64) error {
			return nd.sendAs(t, Precondition{Epoch: 1, Leases: leases, Writable: mine}, kind, request)
		}
		if err := send(KindPut, put, 1, 2); err != nil {
			t.Errorf("put with a lease without keys: %v", err)
		}
		if err := send(KindPut, put, 1); err != nil {
			t.Errorf("put with a lease whose keys are one's own: %v", err)
		}
		nd.put(t, "other", 1)
		if err := send(KindPut, put, 1); !errors.Is(err, ErrForbidden) {
			t.Errorf("put with a lease with another's key: %v", err)
		}
		if err := send(KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: 1}, 1); !errors.Is(err, ErrForbidden) {
			t.Errorf("end of a lease with another's key: %v", err)
		}
		if err := send(KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: 1}); err != nil {
			t.Errorf("end of a lease whose keys do not matter: %v", err)
		}
		if n := nd.count(t, "\x00", "\x00"); n != 0 {
			t.Errorf("%d keys are left", n)
		}
	})
}

// A reload restores leases before their keys. Readers must not see a lease without keys in between.
func TestKeysOfALeaseAreThereDuringReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		nd.grant(t, 1, 60)
		nd.put(t, "other", 1)
		var mine bool
		asked := make(chan struct{})
		nd.data.replica.Between(func() {
			nd.data.reloading.Lock()
			defer nd.data.reloading.Unlock()
			if err := nd.data.leases.Reload(); err != nil {
				t.Error(err)
			}
			go func() {
				defer close(asked)
				mine = nd.data.EveryKeyExcept(1, nil, func([]byte) bool { return false })
			}()
			for range 10_000 {
				runtime.Gosched()
			}
			nd.data.attach(nd.data.Stage())
		})
		<-asked
		if mine {
			t.Error("a lease with another's key was taken for one without keys")
		}
	})
}

// Reload excludes the readers of a lease's keys, and apply does not.
func TestKeysOfALeaseWaitOnlyForReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		nd.grant(t, 1, 60)
		nd.put(t, "other", 1)
		d := nd.data
		d.replica.Between(func() {
			if d.EveryKeyExcept(1, nil, func([]byte) bool { return false }) {
				t.Error("the lease's key was not checked")
			}
			d.staging.changed = func() {
				if d.reloading.TryRLock() {
					t.Error("readers are admitted during a reload")
				}
			}
			d.BeginReload()
			if err := d.Reload(); err != nil {
				t.Error(err)
			}
		})
	})
}

// A snapshot includes the auth epoch barrier.
func TestAuthBarrierSurvivesReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		want := AuthBarrier{Epoch: 300, Closed: true}
		if _, err := nd.data.Raise(t.Context(), want); err != nil {
			t.Fatal(err)
		}
		nd.data.authBarrier.Store(&AuthBarrier{})
		nd.data.BeginReload()
		if err := nd.data.Reload(); err != nil {
			t.Fatal(err)
		}
		if got := nd.data.AuthBarrier(); got != want {
			t.Errorf("fence %+v, want %+v", got, want)
		}
	})
}

func TestPreconditionEncoding(t *testing.T) {
	testenv.Check(t, func(t *rapid.T) {
		g := Precondition{Epoch: rapid.Uint64().Draw(t, "epoch"), Leases: rapid.SliceOf(rapid.Int64()).Draw(t, "leases")}
		if len(g.Leases) == 0 {
			g.Leases = nil
		} else if rapid.Bool().Draw(t, "some") {
			g.Writable = keys.NewSet(keys.Point([]byte("\x00\x01")), keys.Span{Start: []byte("b"), End: []byte("c")})
		}
		whole := appendPrecondition(nil, &g)
		got, rest, err := cutPrecondition(append(whole, 1, 2))
		if err != nil || len(rest) != 2 {
			t.Fatalf("%d bytes left: %v", len(rest), err)
		}
		if d := cmp.Diff(g, got); d != "" {
			t.Fatalf("(-want +got):\n%s", d)
		}
		for n := range whole {
			if _, rest, err := cutPrecondition(whole[:n]); err == nil && len(rest) > 0 {
				t.Fatalf("%d of %d bytes left a command", n, len(whole))
			}
		}
	})
}

func TestAuthBarrierEncoding(t *testing.T) {
	for _, f := range []AuthBarrier{{}, {1, true}, {1 << 40, false}} {
		whole := encodeAuthBarrier(f)
		if got, err := decodeAuthBarrier(whole); err != nil || got != f {
			t.Errorf("%+v is read as %+v: %v", f, got, err)
		}
		for _, bad := range [][]byte{whole[:len(whole)-1], append(whole[:len(whole):len(whole)], 0), append(whole[:len(whole)-1:len(whole)-1], 2)} {
			if got, err := decodeAuthBarrier(bad); err == nil && len(bad) != 2 { // two bytes are a whole fence of format 1
				t.Errorf("%x is read as %+v", bad, got)
			}
		}
	}
}

func TestAuthBarrierOfFormat1(t *testing.T) {
	for _, want := range []AuthBarrier{{}, {Epoch: 1, Closed: true}, {Epoch: 2}, {Epoch: 300, Closed: true}} {
		current := encodeAuthBarrier(want)
		for _, v := range [][]byte{current, current[1:]} {
			if got, err := decodeAuthBarrier(v); err != nil || got != want {
				t.Errorf("%x: got %v, %v; want %v", v, got, err, want)
			}
		}
	}
}
