package api

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/keyspace/validate"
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
		urgent = validate.DeletesOneKey(r)
	case *pb.TxnRequest:
		urgent = validate.OnlyDeletes(r)
	}
	return urgent && messageSize(req) <= budget.FreeBytes
}

// messageSize returns the encoded size of a request or response.
func messageSize(v any) int {
	m, _ := v.(proto.Message)
	return proto.Size(m)
}
