package commit

import (
	"bytes"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Operations are written and read as protobuf does it, also cut short or with more behind them.
func TestOpsAsProtobuf(t *testing.T) {
	t.Parallel()
	full := &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 200), Lease: -7, PrevKv: true, IgnoreValue: true, IgnoreLease: true}
	for _, op := range []*pb.RequestOp{
		{},
		put("k"),
		{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{}}},
		{Request: &pb.RequestOp_RequestPut{RequestPut: full}},
		{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("k")}}},
	} {
		message, err := proto.Marshal(op)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := appendOp(nil, op); err != nil || !bytes.Equal(got, protowire.AppendBytes(nil, message)) {
			t.Errorf("%v is written as %x, %v", op, got, err)
		}
		longer := slices.Concat(message, []byte{0x98, 0x06, 7}, message)
		for n := range len(longer) + 1 {
			want := new(pb.RequestOp)
			wantErr := proto.Unmarshal(longer[:n], want)
			if got, err := decodeOp(longer[:n]); (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, want) {
				t.Errorf("%x is read as %v, %v; want %v, %v", longer[:n], got, err, want, wantErr)
			}
		}
	}
}
