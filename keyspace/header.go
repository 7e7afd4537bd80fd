package keyspace

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// Headers builds response headers.
type Headers struct {
	cluster Cluster
	// revision returns the newest revision known to this node, which may lag behind the cluster.
	revision func() int64
}

// Of returns a header with revision rev.
func (h Headers) Of(rev int64) *pb.ResponseHeader {
	return &pb.ResponseHeader{
		ClusterId: h.cluster.ClusterID(),
		MemberId:  h.cluster.MemberID(),
		Revision:  rev,
		RaftTerm:  h.cluster.Term(),
	}
}

// Current returns a header with the newest revision that this node knows.
func (h Headers) Current() *pb.ResponseHeader { return h.Of(h.revision()) }

// Fill adds cluster, member and term to a header from the router, which may be nil. It replaces a revision of zero by
// the newest that this node knows.
func (h Headers) Fill(rh *pb.ResponseHeader) *pb.ResponseHeader {
	if rh == nil {
		return h.Current()
	}
	if rh.Revision == 0 {
		rh.Revision = h.revision()
	}
	rh.ClusterId = h.cluster.ClusterID()
	rh.MemberId = h.cluster.MemberID()
	rh.RaftTerm = h.cluster.Term()
	return rh
}
