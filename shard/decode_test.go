package shard

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
)

func TestDeclinedRequestsUseTheGeneratedCodec(t *testing.T) {
	key := []byte("k")
	for kind, m := range map[Kind]proto.Message{ //nolint:exhaustive // those of package fastpb
		KindPut: &pb.PutRequest{Key: key, Value: make([]byte, 1<<16)}, KindDeleteRange: &pb.DeleteRangeRequest{Key: key},
		KindTxn: &pb.TxnRequest{Compare: []*pb.Compare{{Key: key, RangeEnd: key}}}, KindLock: &lockcmd.Command{Key: key},
	} {
		payload, _ := raft.EncodeRequest(m)
		if got, err := (&Command{Kind: kind, Request: payload}).Message(); err != nil || !proto.Equal(got, m) {
			t.Errorf("kind %d changed in a round trip: %v", kind, err)
		}
		if _, err := (&Command{Kind: kind, Request: append(payload, 15<<3, 1)}).Message(); !errors.Is(err, keys.ErrNewer) {
			t.Errorf("kind %d with an unknown field: %v", kind, err)
		}
	}
}

func TestStateOutlivesPayloadsAndMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		batch := nd.db.NewBatch()
		defer batch.Close()
		run := nd.data.Apply(batch)
		var puts []*lockcmd.Op
		for i := range 3 {
			acquire, _, _ := lockCycle(i, int64(i), true)
			payload, _ := raft.EncodeRequest(acquire)
			if _, rejected, failed := run.Command(raft.Command{Kind: raft.Kind(KindLock), Payload: payload}, i == 0); rejected != nil || failed != nil {
				t.Fatal(rejected, failed)
			}
			clear(payload)
			puts = append(puts, acquire.Ops[0])
		}
		if err := errors.Join(run.Finish(), batch.Commit(pebble.NoSync)); err != nil {
			t.Fatal(err)
		}
		run.Publish()
		v := nd.data.store.View()
		defer v.Close()
		for _, put := range puts {
			got, err := v.Range(t.Context(), &pb.RangeRequest{Key: put.Key})
			if err != nil || len(got.Kvs) != 1 || !slices.Equal(got.Kvs[0].Value, put.Value) || got.Kvs[0].Lease != put.Lease {
				t.Errorf("%s: %v, %v", put.Key, got, err)
			}
		}
	})
}

func TestPreconditionReaderMatchesCutPrecondition(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	a, b := keys.Point([]byte("a")), keys.Span{Start: []byte("b")}
	sets := []keys.Set{nil, {a}, {a, b}, {b}, {{}}}
	var r preconditionReader
	for range 2000 {
		g := Precondition{Epoch: rnd.Uint64(), Leases: []int64{rnd.Int64(), -1}[:rnd.IntN(3)], Writable: sets[rnd.IntN(len(sets))]}
		_, src := authorized(&g, KindPut, []byte("payload"))
		if rnd.IntN(4) == 0 {
			src = src[:rnd.IntN(len(src))]
		}
		want, wantRest, wantErr := cutPrecondition(src)
		got, rest, err := r.cut(src)
		same := got.Epoch == want.Epoch && slices.Equal(got.Leases, want.Leases) && reflect.DeepEqual(got.Writable, want.Writable)
		if !errors.Is(err, wantErr) || !slices.Equal(rest, wantRest) || err == nil && !same {
			t.Fatalf("%x: got %v, %v; want %v, %v", src, got, err, want, wantErr)
		}
		clear(src)
	}
}
