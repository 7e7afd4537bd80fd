package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// Session is a lease that several locks share. They end when it does.
type Session struct {
	Life

	ID int64
}

// ErrNoSession is returned for a session that no longer exists.
var ErrNoSession = errors.New("lock: there is no such session")

// OpenSession grants a session on the shard of the named lock, so that acquiring that lock involves no
// other shard. An empty name leaves the shard to the store.
func (s *Service) OpenSession(ctx context.Context, ttl time.Duration, name string) (*Session, error) {
	if len(name) > MaxName {
		return nil, tooLong("lock_key", MaxName)
	}
	if ttl <= 0 || ttl > MaxTTL {
		return nil, &FieldError{"ttl_ms", "must be above 0 and at most ten years"}
	}
	var near string
	if name != "" {
		near = prefixOf([]byte(name))
	}
	began := s.now()
	resp, err := s.grantNear(ctx, near, seconds(ttl))
	if err != nil {
		return nil, err
	}
	return &Session{life(began, resp.TTL), resp.ID}, nil
}

// grantNear grants a lease on the shard of a key, or on any shard if the key is empty. ttl is in seconds.
func (s *Service) grantNear(ctx context.Context, key string, ttl int64) (*pb.LeaseGrantResponse, error) {
	for {
		r := &pb.LeaseGrantRequest{TTL: ttl}
		if key != "" {
			r.ID = s.store.LeaseNear([]byte(key))
		}
		resp, err := s.store.LeaseGrant(ctx, r, router.WithinQuota)
		if r.ID == 0 || !errors.Is(err, lease.ErrExists) {
			return resp, err
		}
	}
}

// RenewSession renews a session with all its locks.
func (s *Service) RenewSession(ctx context.Context, id int64) (*Session, error) {
	began := s.now()
	ttl, err := s.renewLease(ctx, id)
	if errors.Is(err, ErrLost) {
		return nil, ErrNoSession
	}
	if err != nil {
		return nil, err
	}
	return &Session{life(began, ttl), id}, nil
}

// Lift names the minimum holds of a session that no program relies on: those of one lock, with tokens above After.
type Lift struct {
	Name  string
	After int64
}

// CloseSession revokes a session, and so deletes all its queue entries. It then lifts minimum holds. It is idempotent.
func (s *Service) CloseSession(ctx context.Context, id int64, lifts ...Lift) error {
	if len(lifts) > MaxNames {
		return &FieldError{"lift", fmt.Sprintf("must not name more than %d locks", MaxNames)}
	}
	for _, l := range lifts {
		if err := checkNames(l.Name, ""); err != nil {
			return err
		}
	}
	// The revocation comes first, because no hold key can start afterwards.
	_, err := s.store.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
	if err != nil && !errors.Is(err, lease.ErrNotFound) && !errors.Is(err, mvcc.ErrLeaseNotFound) {
		return err
	}
	var g errgroup.Group
	for _, l := range lifts {
		g.Go(func() error { return s.lift(ctx, id, l) })
	}
	return g.Wait()
}

// checkSession verifies that a session exists and that its TTL is at least ttl.
func (s *Service) checkSession(ctx context.Context, id int64, ttl time.Duration) error {
	resp, err := s.store.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id})
	switch {
	case err != nil:
		return err
	case resp.TTL < 0:
		return ErrNoSession
	case seconds(ttl) > resp.GrantedTTL:
		return beyondSession("lease_time_ms", time.Duration(resp.GrantedTTL)*time.Second)
	default:
		return nil
	}
}
