package api

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/lock"
)

// electionService is etcd's Election service.
type electionService struct {
	v3electionpb.UnsafeElectionServer

	etcdLocks etcdLocks
}

var _ v3electionpb.ElectionServer = (*electionService)(nil)

// Campaign returns when the candidate is the leader.
func (s *electionService) Campaign(
	ctx context.Context, r *v3electionpb.CampaignRequest,
) (resp *v3electionpb.CampaignResponse, err error) {
	err = s.etcdLocks.run(ctx, apierr.ErrCampaignLost, func(ctx context.Context) error {
		won, err := s.etcdLocks.locks.Campaign(keyspace.KeepLogin(ctx), r.GetName(), r.GetLease(), r.GetValue())
		if err != nil {
			return err
		}
		leader := &v3electionpb.LeaderKey{Name: r.GetName(), Key: []byte(won.Key), Rev: won.Token, Lease: won.Lease}
		resp = &v3electionpb.CampaignResponse{Header: won.Header, Leader: leader}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// Proclaim changes the value of a leader.
func (s *electionService) Proclaim(
	ctx context.Context, r *v3electionpb.ProclaimRequest,
) (resp *v3electionpb.ProclaimResponse, err error) {
	if r.GetLeader() == nil {
		return nil, apierr.ErrNoLeaderKey
	}
	err = s.etcdLocks.run(ctx, apierr.ErrCampaignLost, func(ctx context.Context) error {
		header, err := s.etcdLocks.locks.Proclaim(ctx, entryOf(r.GetLeader()), r.GetValue())
		resp = &v3electionpb.ProclaimResponse{Header: header}
		return err
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// Leader returns the current leader of an election.
func (s *electionService) Leader(
	ctx context.Context, r *v3electionpb.LeaderRequest,
) (resp *v3electionpb.LeaderResponse, err error) {
	err = s.etcdLocks.run(ctx, apierr.ErrCampaignLost, func(ctx context.Context) error {
		kv, header, err := s.etcdLocks.locks.Leader(ctx, r.GetName())
		resp = &v3electionpb.LeaderResponse{Header: header, Kv: kv}
		return err
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// Observe sends each leader and each value that it proclaims.
func (s *electionService) Observe(r *v3electionpb.LeaderRequest, stream v3electionpb.Election_ObserveServer) error {
	return s.etcdLocks.run(stream.Context(), apierr.ErrCampaignLost, func(ctx context.Context) error {
		return s.etcdLocks.locks.Observe(keyspace.KeepLogin(ctx), r.GetName(), func(leader *mvccpb.KeyValue, rev int64) error {
			return stream.Send(&v3electionpb.LeaderResponse{Header: s.etcdLocks.headers.Of(rev), Kv: leader})
		})
	})
}

// Resign gives up the leadership, or leaves the queue.
func (s *electionService) Resign(
	ctx context.Context, r *v3electionpb.ResignRequest,
) (resp *v3electionpb.ResignResponse, err error) {
	if r.GetLeader() == nil {
		return nil, apierr.ErrNoLeaderKey
	}
	err = s.etcdLocks.run(ctx, apierr.ErrCampaignLost, func(ctx context.Context) error {
		header, err := s.etcdLocks.locks.Resign(ctx, entryOf(r.GetLeader()))
		resp = &v3electionpb.ResignResponse{Header: header}
		return err
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// entryOf returns the queue entry that a leader key identifies.
func entryOf(k *v3electionpb.LeaderKey) lock.EntryRef {
	return lock.EntryRef{Key: string(k.GetKey()), Token: k.GetRev(), Lease: k.GetLease()}
}
