package api

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/internal/base/redact"
	"github.com/latchkey-db/latchkey/keyspace"
)

// clusterService is etcd's Cluster service.
type clusterService struct {
	pb.UnsafeClusterServer

	cluster Cluster
	headers keyspace.Headers
	gate    *keyspace.Gate
}

var _ pb.ClusterServer = (*clusterService)(nil)

// MemberList lists the members. As in all responses of this service, the header has no revision.
func (s *clusterService) MemberList(ctx context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	if err := ctx.Err(); err != nil {
		return nil, apierr.Status(err)
	}
	members, err := s.cluster.Members(ctx, r.GetLinearizable())
	if err != nil {
		return nil, apierr.Status(err)
	}
	if err := s.gate.Require(ctx, keyspace.NeedUser); err != nil {
		return nil, err
	}
	return &pb.MemberListResponse{Header: s.headers.Of(0), Members: members}, nil
}

// MemberAdd adds a member, whose node the operator starts afterwards.
func (s *clusterService) MemberAdd(ctx context.Context, r *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	urls, err := types.NewURLs(r.GetPeerURLs())
	if err != nil {
		return nil, apierr.ErrMemberBadURLs
	}
	if err := s.gate.Require(ctx, keyspace.NeedRootToChange); err != nil {
		return nil, err
	}
	id, err := s.cluster.AddMember(ctx, urls.StringSlice(), r.GetIsLearner())
	if err != nil {
		return nil, apierr.Status(err)
	}
	members, err := s.cluster.Members(ctx, false)
	if err != nil {
		return nil, apierr.Status(err)
	}
	added := &pb.Member{ID: id, PeerURLs: redact.Strip(urls.StringSlice()), IsLearner: r.GetIsLearner()}
	return &pb.MemberAddResponse{Header: s.headers.Of(0), Member: added, Members: members}, nil
}

// MemberRemove removes a member, if enough members remain for a quorum.
func (s *clusterService) MemberRemove(ctx context.Context, r *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	header, members, err := s.change(ctx, func() error { return s.cluster.RemoveMember(ctx, r.GetID()) })
	if err != nil {
		return nil, err
	}
	members = slices.DeleteFunc(members, func(m *pb.Member) bool { return m.GetID() == r.GetID() }) // a removed node may still list itself
	return &pb.MemberRemoveResponse{Header: header, Members: members}, nil
}

// MemberUpdate changes the addresses of a member.
func (s *clusterService) MemberUpdate(ctx context.Context, r *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	header, members, err := s.change(ctx, func() error {
		return s.cluster.UpdateMember(ctx, r.GetID(), r.GetPeerURLs())
	})
	if err != nil {
		return nil, err
	}
	return &pb.MemberUpdateResponse{Header: header, Members: members}, nil
}

// MemberPromote makes a learner a voter.
func (s *clusterService) MemberPromote(ctx context.Context, r *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	header, members, err := s.change(ctx, func() error { return s.cluster.PromoteMember(ctx, r.GetID()) })
	if err != nil {
		return nil, apierr.OrNoLeader(s.cluster.Leader(), err)
	}
	return &pb.MemberPromoteResponse{Header: header, Members: members}, nil
}

// change applies a membership change, which requires root, and returns this node's member list afterwards.
func (s *clusterService) change(ctx context.Context, apply func() error) (*pb.ResponseHeader, []*pb.Member, error) {
	if err := s.gate.Require(ctx, keyspace.NeedRootToChange); err != nil {
		return nil, nil, err
	}
	if err := apply(); err != nil {
		return nil, nil, apierr.Status(err)
	}
	members, err := s.cluster.Members(ctx, false)
	return s.headers.Of(0), members, apierr.Status(err)
}

func memberOf(members []*pb.Member, id uint64) *pb.Member {
	for _, m := range members {
		if m.GetID() == id {
			return m
		}
	}
	return nil
}
