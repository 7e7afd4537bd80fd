package undo

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const letters = "abcdefghijklmnopqrstuvwxyz"

// alphabet has a key for each letter.
type alphabet struct {
	pb.UnimplementedKVServer

	// large makes each read of keys take longer than the timeout. Streams then exist, and break after two keys.
	large bool
}

func lettersFrom(key []byte) (kvs []*mvccpb.KeyValue) {
	for letter := range strings.SplitSeq(letters, "") {
		if letter >= string(key) {
			kvs = append(kvs, &mvccpb.KeyValue{Key: []byte(letter)})
		}
	}
	return kvs
}

func (a alphabet) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if a.large && !r.CountOnly {
		timing.Sleep(ctx, 10*time.Second)
	}
	kvs := lettersFrom(r.Key)
	return &pb.RangeResponse{Kvs: kvs[:min(len(kvs), int(r.Limit))], More: len(kvs) > int(r.Limit)}, nil
}

func (a alphabet) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	if !a.large {
		return a.UnimplementedKVServer.RangeStream(r, stream)
	}
	timing.Sleep(stream.Context(), 10*time.Second)
	for i, kv := range lettersFrom(r.Key) {
		if i == 2 {
			return rpctypes.ErrGRPCStopped
		}
		stream.Send(&pb.RangeStreamResponse{RangeResponse: &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{kv}}})
	}
	return nil
}

func TestScanReadsEachKeyOnce(t *testing.T) {
	for _, large := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var got []string
			for kv, err := range connect(t, alphabet{large: large}, new(slowHistory)).scan(t.Context(), nil, 9) {
				if err != nil {
					t.Fatalf("large=%t: %v", large, err)
				}
				got = append(got, string(kv.Key))
				time.Sleep(time.Hour) // a pager on standard output
			}
			if !slices.Equal(got, strings.Split(letters, "")) {
				t.Errorf("large=%t: got %q", large, got)
			}
		})
	}
}
