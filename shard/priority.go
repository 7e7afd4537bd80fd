package shard

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
)

// priorityOf returns the queue priority of a client's request. The leader computes it, so gateways need not send it.
func priorityOf(request any) raft.Priority {
	releases := false
	switch req := request.(type) {
	case *pb.DeleteRangeRequest, *pb.LeaseRevokeRequest:
		releases = true
	case *pb.TxnRequest:
		releases = true
		mvcc.EachPut(req, func(*pb.PutRequest) { releases = false })
	case *lockcmd.Command:
		releases = req.GetModRevision() != 0 || req.OnlyReceipt() // a command on an existing queue entry counts as a release
	}
	if releases {
		return raft.Release
	}
	return raft.Ordinary
}

// priority returns the step's queue priority, which is higher if the step ends a lease or releases key locks.
func (s *Step) priority() raft.Priority {
	switch {
	case s.Prepare != nil && s.Prepare.End.Decided, s.Decision != nil && s.Decision.Open == 0:
		return raft.Internal
	case s.Prepare != nil && !s.Prepare.End.IsZero():
		return raft.Release
	}
	return raft.Ordinary
}
