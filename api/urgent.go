package api

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// isUrgent reports whether a unary request is a small renewal, release or revocation.
func isUrgent(req any) bool {
	urgent := false
	switch r := req.(type) {
	case *pb.LeaseRevokeRequest, *v3lockpb.UnlockRequest, *v3electionpb.ResignRequest,
		*latchkeyv1.RenewRequest, *latchkeyv1.ReleaseRequest, *latchkeyv1.ForceReleaseRequest,
		*latchkeyv1.RenewSessionRequest, *latchkeyv1.CloseSessionRequest:
		urgent = true
	case *pb.DeleteRangeRequest:
		urgent = deletesOneKey(r)
	case *pb.TxnRequest:
		urgent = onlyDeletes(r)
	}
	return urgent && messageSize(req) <= budget.FreeBytes
}

func deletesOneKey(r *pb.DeleteRangeRequest) bool {
	return r != nil && len(r.GetRangeEnd()) == 0 && !r.GetPrevKv()
}

// onlyDeletes reports whether a transaction compares and deletes single keys, and does nothing else.
func onlyDeletes(r *pb.TxnRequest) bool {
	other := func(op *pb.RequestOp) bool { return !deletesOneKey(op.GetRequestDeleteRange()) }
	return len(r.GetSuccess())+len(r.GetFailure()) > 0 &&
		!slices.ContainsFunc(r.GetSuccess(), other) && !slices.ContainsFunc(r.GetFailure(), other) &&
		!slices.ContainsFunc(r.GetCompare(), func(c *pb.Compare) bool { return len(c.GetRangeEnd()) > 0 })
}

// messageSize returns the encoded size of a request or response.
func messageSize(v any) int {
	m, _ := v.(proto.Message)
	return proto.Size(m)
}
