package router

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/shard"
)

// The calls pass both adapters: from the contract to a released Leader, and back.
func TestReleasedLeaderServesLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := newRights(t)
		defer s.close(t)
		granted, err := s.LeaseGrant(by(t, c, "u"), &pb.LeaseGrantRequest{TTL: 100})
		if err != nil {
			t.Fatal(err)
		}
		users, err := s.Users(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		id, owner, epoch := granted.ID, s.ShardOfLease(granted.ID), contract.AuthEpoch(users.Epoch)
		if _, err := adaptLeader(struct{ Leader }{s.shards[owner]}).RenewAt(t.Context(), 0, id); !errors.Is(err, shard.ErrOutdated) {
			t.Errorf("a wrapped shard.Data renews for an outdated epoch: %v", err)
		}
		_, err = s.Holding().AtLeader(t.Context(), owner, func(ctx context.Context, released Leader) error {
			l := adaptLeader(struct{ Leader }{released})
			if _, err := l.RenewAt(ctx, epoch-1, id); !errors.Is(err, shard.ErrOutdated) {
				t.Errorf("a wrapped holder renews for an outdated epoch: %v", err)
			}
			if ttl, err := l.RenewAt(ctx, epoch, id); err != nil || ttl != 100 {
				t.Errorf("RenewAt: %d, %v", ttl, err)
			}
			if ahead, err := l.RenewAheadAt(ctx, epoch, id); err != nil || ahead.TTL != 100 {
				t.Errorf("RenewAheadAt: %+v, %v", ahead, err)
			}
			if life, _, err := l.TimeToLiveAt(ctx, epoch, id, false); err != nil || life.TTL != 100 {
				t.Errorf("TimeToLiveAt: %+v, %v", life, err)
			}
			if _, err := l.CommitBound(ctx); !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("CommitBound of a leader without it: %v", err)
			}
			_, err := adaptLeader(released).CommitBound(ctx)
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})
}
