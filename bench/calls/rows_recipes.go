package main

import (
	"bytes"
	"context"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// recipeRows are etcd's Lock and Election services.
func recipeRows() []row {
	return on(emptyStore,
		row{name: "etcd-lock", also: alsoJSON, run: func(t *trial) {
			lock := t.locker()
			t.each(func(i int) { lock(i) })
		}},
		row{name: "etcd-unlock", also: alsoJSON, run: unlock},
		row{name: "election-campaign", also: alsoJSON, run: func(t *trial) {
			campaign := t.campaigner()
			t.each(func(i int) { campaign(i) })
		}},
		row{name: "election-proclaim", also: alsoJSON, run: proclaim},
		row{name: "election-leader", also: alsoJSON, run: leader},
		row{name: "election-observe", also: alsoJSON, run: observe},
		row{name: "election-resign", also: alsoJSON, run: resign},
	)
}

// session returns a lease that the rows of a cluster share.
func (t *trial) session() int64 { return shared(t, "session", func() int64 { return t.grant(1)[0] }) }

// locker returns a function that takes the lock for call i.
func (t *trial) locker() func(i int) []byte {
	lease, first := t.session(), t.fresh(t.calls)
	return func(i int) []byte {
		resp, err := v3lockpb.NewLockClient(t.via).Lock(t.ctx, &v3lockpb.LockRequest{Name: t.key(first + i), Lease: lease})
		t.check(err, bytes.HasPrefix(resp.GetKey(), t.key(first+i)))
		return resp.GetKey()
	}
}

func unlock(t *trial) {
	keys := many(t, t.calls, t.locker())
	t.each(func(i int) {
		resp, err := v3lockpb.NewLockClient(t.via).Unlock(t.ctx, &v3lockpb.UnlockRequest{Key: keys[i]})
		t.check(err, resp.GetHeader().GetRevision() > 1)
	})
}

func (t *trial) election() v3electionpb.ElectionClient { return v3electionpb.NewElectionClient(t.via) }

// campaigner returns a function that wins the election for call i.
func (t *trial) campaigner() func(i int) *v3electionpb.LeaderKey {
	lease, first := t.session(), t.fresh(t.calls)
	return func(i int) *v3electionpb.LeaderKey {
		resp, err := t.election().Campaign(t.ctx, &v3electionpb.CampaignRequest{Name: t.key(first + i), Lease: lease, Value: t.value(i, 0)})
		t.check(err, resp.GetLeader().GetRev() > 1)
		return resp.GetLeader()
	}
}

func proclaim(t *trial) {
	won := t.campaigner()(0)
	t.each(func(i int) {
		resp, err := t.election().Proclaim(t.ctx, &v3electionpb.ProclaimRequest{Leader: won, Value: t.value(i, 1)})
		t.check(err, resp.GetHeader().GetRevision() > won.GetRev())
	})
}

func leader(t *trial) {
	won := t.campaigner()(0)
	t.each(func(int) {
		resp, err := t.election().Leader(t.ctx, &v3electionpb.LeaderRequest{Name: won.GetName()})
		t.check(err, bytes.Equal(resp.GetKv().GetKey(), won.GetKey()))
	})
}

// observe times a stream up to its first message.
func observe(t *trial) {
	won := t.campaigner()(0)
	t.each(func(int) {
		ctx, cancel := context.WithCancel(t.ctx)
		defer cancel()
		stream, err := t.election().Observe(ctx, &v3electionpb.LeaderRequest{Name: won.GetName()})
		if t.ok(err) {
			resp, err := stream.Recv()
			t.check(err, bytes.Equal(resp.GetKv().GetKey(), won.GetKey()))
		}
	})
}

func resign(t *trial) {
	won := many(t, t.calls, t.campaigner())
	t.each(func(i int) {
		resp, err := t.election().Resign(t.ctx, &v3electionpb.ResignRequest{Leader: won[i]})
		t.check(err, resp.GetHeader().GetRevision() > won[i].GetRev())
	})
}
