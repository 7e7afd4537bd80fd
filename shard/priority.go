package shard

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
)

// priorityOf returns the priority of a client's request. The leader derives it, so it holds for every gateway.
func priorityOf(request any) raft.Priority {
	releases := false
	switch req := request.(type) {
	case *pb.DeleteRangeRequest, *pb.LeaseRevokeRequest:
		releases = true
	case *pb.TxnRequest:
		releases = true
		mvcc.EachPut(req, func(*pb.PutRequest) { releases = false })
	case *lockcmd.Command:
		releases = req.GetModRevision() != 0 // it changes an existing queue entry
	}
	if releases {
		return raft.Release
	}
	return raft.Ordinary
}

// priority favors the steps that end a lease or free key locks.
func (s *Step) priority() raft.Priority {
	switch {
	case s.Prepare != nil && s.Prepare.End.Decided, s.Decision != nil && s.Decision.Open == 0:
		return raft.Internal
	case s.Prepare != nil && !s.Prepare.End.IsZero():
		return raft.Release
	}
	return raft.Ordinary
}
