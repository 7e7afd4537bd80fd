package api

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// FuzzLockStream sends two arbitrary batches. The server must not panic, must give each call at most one result, and must end the stream.
func FuzzLockStream(f *testing.F) {
	entry := &latchkeyv1.QueueEntry{Key: []byte("a/1"), FencingToken: 2}
	calls := []*latchkeyv1.Call{tryCall("a"), tryCall("a"), renewalCall(1), removeCall(entry), monitorCall(entry), {}}
	for i, c := range calls {
		c.Id = uint64(i + 1)
	}
	first, _ := proto.Marshal(&latchkeyv1.CallBatch{Calls: calls})
	second, _ := proto.Marshal(&latchkeyv1.CallBatch{Cancel: []uint64{5}, Token: "t"})
	f.Add(first, second)
	f.Add(first, first)
	f.Add(first[:len(first)/2], repeated(1, nil, 5000))
	r := start(f, nil)
	f.Fuzz(func(t *testing.T, first, second []byte) {
		s := openRawStream(t, r.conn)
		defer s.hangUp()
		var ids []uint64
		for _, wire := range [][]byte{first, second} {
			var batch latchkeyv1.CallBatch
			_ = proto.Unmarshal(wire, &batch)
			for _, c := range batch.GetCalls() {
				ids = append(ids, c.GetId())
			}
			_ = s.SendMsg(encoded(wire)) // Recv reports why a stream has ended
		}
		_ = s.Send(&latchkeyv1.CallBatch{Cancel: ids})
		check(t, s.CloseSend())
		for {
			batch, err := s.Recv()
			if errors.Is(err, io.EOF) && len(ids) == 0 || status.Code(err) == codes.InvalidArgument || status.Code(err) == codes.ResourceExhausted {
				return
			}
			check(t, err)
			for _, result := range batch.GetResults() {
				i := slices.Index(ids, result.GetId())
				if i < 0 || bytes.Contains(result.GetError(), []byte(status.Convert(apierr.ErrPanic).Message())) {
					t.Fatalf("unexpected result %v", result)
				}
				ids = slices.Delete(ids, i, i+1)
			}
		}
	})
}
