package api

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
)

// headers builds response headers.
type headers struct {
	cluster contract.Cluster
	// revision returns the newest revision known to this node, which may lag behind the cluster.
	revision func() int64
}

// of returns a header with revision rev.
func (h headers) of(rev int64) *pb.ResponseHeader {
	return &pb.ResponseHeader{
		ClusterId: h.cluster.ClusterID(),
		MemberId:  h.cluster.MemberID(),
		Revision:  rev,
		RaftTerm:  h.cluster.Term(),
	}
}

// current returns a header with the newest revision that this node knows.
func (h headers) current() *pb.ResponseHeader { return h.of(h.revision()) }

// fill adds cluster, member and term to a header from the backend, which may be nil. It replaces a revision of zero by
// the newest that this node knows.
func (h headers) fill(rh *pb.ResponseHeader) *pb.ResponseHeader {
	if rh == nil {
		return h.current()
	}
	if rh.Revision == 0 {
		rh.Revision = h.revision()
	}
	rh.ClusterId = h.cluster.ClusterID()
	rh.MemberId = h.cluster.MemberID()
	rh.RaftTerm = h.cluster.Term()
	return rh
}
