//go:build integration && clients

package contract

import (
	"encoding/binary"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

const lockStreamMethod = "latchkey.v1.lockstream/open"

// lockStreamBody returns the request body of a lock stream. The interceptor sees each call as its unary equivalent, and
// breaks the stream by handling one.
func (r *relay) lockStreamBody(stream *call) io.ReadCloser {
	from, template := stream.Body, stream.Clone(stream.Context())
	body, to := io.Pipe()
	handled := func(c *latchkeyv1.Call) bool {
		unary := &call{Request: template.Clone(template.Context()), node: stream.node}
		var request proto.Message
		unary.URL.Path, request = unaryOf(c)
		unary.body = frameOf(request)
		return r.handled(httptest.NewRecorder(), unary)
	}
	go func() {
		defer func() {
			if p := recover(); p != nil && p != any(http.ErrAbortHandler) {
				panic(p)
			}
			to.CloseWithError(io.ErrClosedPipe)
		}()
		for {
			frame, batch := readFrame(from), new(latchkeyv1.CallBatch)
			if frame == nil || proto.Unmarshal(frame[5:], batch) != nil || slices.ContainsFunc(batch.GetCalls(), handled) {
				return
			}
			if _, err := to.Write(frame); err != nil {
				return
			}
		}
	}()
	return body
}

// frameOf encodes a gRPC message with its header.
func frameOf(m proto.Message) []byte {
	encoded, _ := proto.Marshal(m)
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(encoded))), encoded...)
}

// readFrame returns a gRPC message with its header, or nil.
func readFrame(r io.Reader) []byte {
	frame := make([]byte, 5)
	if _, err := io.ReadFull(r, frame); err != nil {
		return nil
	}
	frame = slices.Concat(frame, make([]byte, binary.BigEndian.Uint32(frame[1:])))
	if _, err := io.ReadFull(r, frame[5:]); err != nil {
		return nil
	}
	return frame
}

func unaryOf(c *latchkeyv1.Call) (method string, request proto.Message) {
	switch r := c.GetRequest().(type) {
	case *latchkeyv1.Call_Acquire:
		return latchkeyv1.Locks_Acquire_FullMethodName, r.Acquire
	case *latchkeyv1.Call_Release:
		return latchkeyv1.Locks_Release_FullMethodName, r.Release
	case *latchkeyv1.Call_RenewSession:
		return latchkeyv1.Locks_RenewSession_FullMethodName, r.RenewSession
	case *latchkeyv1.Call_Remove:
		key, created := r.Remove.GetKey(), &pb.Compare_CreateRevision{CreateRevision: r.Remove.GetFencingToken()}
		return pb.KV_Txn_FullMethodName, &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: key, Target: pb.Compare_CREATE, TargetUnion: created}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}},
		}
	default:
		return pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: c.GetMonitor().GetKey()}
	}
}
