package lock

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// execute runs a command: as one Raft entry if possible, and otherwise in steps.
func (s *Service) execute(ctx context.Context, c *lockcmd.Command, quota router.Quota) (*lockcmd.Result, error) {
	result, err := router.WriteOne[*lockcmd.Result](ctx, s.store, c, quotaAt(c.GetModRevision(), quota))
	if err != nil || result.Status != lockcmd.Unsupported {
		return result, err
	}
	return s.executeInSteps(ctx, c, quota)
}

// txn runs a transaction whose first comparison is about a queue entry.
func (s *Service) txn(ctx context.Context, r *pb.TxnRequest, quota router.Quota) (*pb.TxnResponse, error) {
	return router.WriteOne[*pb.TxnResponse](ctx, s.store, r, quotaAt(r.GetCompare()[0].GetModRevision(), quota))
}

// quotaAt returns the quota of a write that expects an entry at a mod revision. Tenant quotas apply only to new entries.
func quotaAt(modRevision int64, quota router.Quota) router.Quota {
	if modRevision != 0 && quota == router.WithinQuota {
		return router.BeyondTenantQuota
	}
	return quota
}

// executeInSteps runs a command through etcd's calls, if its keys and leases lie on several shards.
// It never revokes a lease that a client may know, because another key can be attached at any time. Such
// a lease expires by itself.
func (s *Service) executeInSteps(ctx context.Context, c *lockcmd.Command, quota router.Quota) (*lockcmd.Result, error) {
	if len(c.GetResizes()) > 0 {
		return &lockcmd.Result{Status: lockcmd.NotResizable}, nil
	}
	if c.GetSoleLock() {
		return &lockcmd.Result{Status: lockcmd.Busy}, nil
	}
	if err := s.grantLeases(ctx, string(c.GetKey()), c.GetGrants(), quota); err != nil {
		return nil, err
	}
	txn, required := c.Txn(), c.GetCheck().GetRequired()
	if required {
		// This is stricter than the Check: any new key under the prefix fails it.
		queue := c.Queue()
		txn.Compare = append(txn.Compare, &pb.Compare{
			Target: pb.Compare_CREATE, Result: pb.Compare_LESS, Key: queue.Start, RangeEnd: queue.End,
			TargetUnion: &pb.Compare_CreateRevision{CreateRevision: c.GetCheck().GetSince() + 1},
		})
	}
	resp, err := s.txn(ctx, txn, quota)
	switch {
	case err == nil && resp.Succeeded:
		return &lockcmd.Result{Header: resp.Header, Status: lockcmd.Applied, Clear: required}, nil
	case err != nil && !notApplied(err):
		return nil, err
	}
	for _, l := range c.GetGrants() {
		s.discardLease(ctx, string(c.GetKey()), l.GetId())
	}
	return &lockcmd.Result{Status: lockcmd.Stale}, err
}

// notApplied reports whether a write that failed with err has certainly changed nothing.
func notApplied(err error) bool { return keyspace.Rejected(err) || keyspace.Overloaded(err) }

// discardLease revokes a lease that was granted for a key and that no client has received. If that fails, the lease expires.
func (s *Service) discardLease(ctx context.Context, key string, id int64) {
	_ = s.depart(ctx, key, func(ctx context.Context) error {
		_, err := s.store.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
		return err
	})
}

// grantLeases grants the leases of a command in steps. A lease and its lock-delay lease are granted by one
// command if the cluster can, because only that makes them a pair.
func (s *Service) grantLeases(ctx context.Context, key string, leases []*lockcmd.Lease, quota router.Quota) error {
	if len(leases) > 1 {
		result, err := router.WriteOne[*lockcmd.Result](ctx, s.store, &lockcmd.Command{Grants: leases}, quota)
		if err != nil || result.Status == lockcmd.Applied {
			return err
		}
	}
	for i, l := range leases {
		if _, err := s.store.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: l.GetId(), TTL: l.GetTtl()}, quota); err != nil {
			for _, granted := range leases[:i] {
				s.discardLease(ctx, key, granted.GetId())
			}
			return err
		}
	}
	return nil
}

// resize stores an entry whose TTL or delay has changed, and restarts its leases. They keep their IDs if
// the shard can resize them in place. Otherwise the entry moves to new leases.
func (s *Service) resize(ctx context.Context, e *Standing, quota router.Quota) (*lockcmd.Result, error) {
	c := e.resizeCommand()
	result, err := s.execute(ctx, c, quota)
	if err != nil || result.Status != lockcmd.NotResizable {
		return result, err
	}
	return s.execute(ctx, e.grantCommand(s.store.LeaseNear(c.GetKey())), quota)
}

// update changes an entry optimistically. decide returns the command for the entry that load has read, or
// nil if there is nothing to do; both run again if the entry has changed. A hint, which may be stale or
// nil, saves the first read. Only a command can result from it, since the shard verifies that.
// update serves releases and cancellations, so no quota applies.
func (s *Service) update(
	ctx context.Context, hint *Standing, load func() (*Standing, error), decide func(*Standing) (*lockcmd.Command, error),
) error {
	var c *lockcmd.Command
	if hint != nil {
		c, _ = decide(hint)
	}
	for {
		if c != nil {
			if result, err := s.execute(ctx, c, router.BeyondQuota); err != nil || result.Status == lockcmd.Applied {
				return err
			}
		}
		e, err := load()
		if err != nil {
			return err
		}
		if c, err = decide(e); c == nil || err != nil {
			return err
		}
	}
}
