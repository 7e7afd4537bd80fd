package shard

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// checkCodec checks that a command that decodes has a stable encoding.
func checkCodec[T any](t *testing.T, input []byte, decode func([]byte) (T, error), encode func(*T, []byte) []byte) T {
	t.Helper()
	v, err := decode(input)
	if err != nil {
		var zero T
		return zero
	}
	first := encode(&v, nil)
	again, err := decode(first)
	if err != nil || !bytes.Equal(first, encode(&again, nil)) {
		t.Errorf("%T does not survive a round trip: %v", v, err)
	}
	return v
}

func FuzzCommandCodecs(f *testing.F) {
	ops := commit.EncodeOps([]mvcc.OrderedOp{{Op: &pb.RequestOp{Request: &pb.RequestOp_RequestPut{
		RequestPut: &pb.PutRequest{Key: []byte("key"), Value: []byte("value")},
	}}}})
	f.Add((&commit.Prepare{Primary: 2}).Append(nil))
	f.Add((&commit.Decision{Shares: []commit.Share{{ShardID: 2, Ops: ops}}}).Append(nil))
	f.Add(commit.AppendFinishes(nil, []commit.Finish{{Rev: 5, Ops: ops}}))
	f.Add(commit.AppendIDs(nil, commit.ID{}))
	f.Add((&Command{Term: 3, Precondition: &Precondition{}, Kind: 1, Request: []byte("request")}).Append(nil))
	f.Fuzz(func(t *testing.T, input []byte) {
		fuzztest.BoundAllocation(t, len(input))
		checkCodec(t, input, CutCommand, (*Command).Append)
		checkCodec(t, input, commit.DecodePrepare, (*commit.Prepare).Append)
		checkCodec(t, input, commit.DecodeDecision, (*commit.Decision).Append)
		checkCodec(t, input, commit.DecodeIDs, func(ids *[]commit.ID, b []byte) []byte { return commit.AppendIDs(b, *ids...) })
		appendFinishes := func(list *[]commit.Finish, b []byte) []byte { return commit.AppendFinishes(b, *list) }
		for _, finish := range checkCodec(t, input, commit.DecodeFinishes, appendFinishes) {
			_, _ = finish.Ops.Decode()
		}
		_, _ = decodeDescriptor(input)
		_, _ = decodeAuthBarrier(input)
	})
}
