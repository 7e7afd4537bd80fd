package router

import (
	"cmp"
	"context"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
)

func (s *remoteShard) allLeases(ctx context.Context) ([]lease.Record, error) {
	a, err := s.query(ctx, false, &provider.Query{Query: &provider.Query_AllLeases{AllLeases: true}})
	records := make([]lease.Record, len(a.GetLeases()))
	for i, l := range a.GetLeases() {
		records[i] = lease.Record{ID: l.GetId(), Incarnation: l.GetIncarnation(), TTL: l.GetTtl(), Ending: l.GetEnding()}
	}
	return records, err
}

func (s *remoteShard) ownedLease(ctx context.Context, id int64, scope *shard.Scope) (ownedLease, error) {
	a, err := s.query(ctx, false, &provider.Query{Scope: encodeScope(scope), Query: &provider.Query_Lease{Lease: id}})
	if err != nil || len(a.GetLeases()) == 0 {
		return ownedLease{}, err
	}
	l := a.GetLeases()[0]
	return ownedLease{lease.Ref{ID: id, Incarnation: l.GetIncarnation()}, true, l.GetRegistered()}, nil
}

func (s *remoteShard) everyKey(ctx context.Context, id int64, except keys.Set, check func(key []byte) error) error {
	q := &provider.LeaseKeys{Lease: id, Except: keys.AppendSet(nil, except)}
	a, err := s.query(ctx, false, &provider.Query{Query: &provider.Query_LeaseKeys{LeaseKeys: q}})
	for _, key := range a.GetKeys() {
		if err := check(key); err != nil {
			return err
		}
	}
	return err
}

// AttachedAt returns the keys of a lease at a closed revision, or the current ones for 0.
func (s *remoteShard) AttachedAt(ctx context.Context, id, rev int64) ([][]byte, error) {
	a, err := s.query(ctx, false, &provider.Query{Query: &provider.Query_LeaseKeys{LeaseKeys: &provider.LeaseKeys{Lease: id, Revision: rev}}})
	return a.GetKeys(), err
}

// lease returns a lease's incarnation and registered shards to a gateway. The answer is empty if the lease does not exist.
func (h servingReplica) lease(ctx context.Context, id int64, scope *shard.Scope) (*provider.Answer, error) {
	l, err := h.d.ownedLease(ctx, id, scope)
	if !l.exists {
		return &provider.Answer{}, err
	}
	return &provider.Answer{Leases: []*provider.Lease{{Id: id, Incarnation: l.ref.Incarnation, Registered: l.registered}}}, err
}

// allLeases lists the shard's leases for a gateway without a replica.
func (h servingReplica) allLeases(ctx context.Context) (*provider.Answer, error) {
	if err := h.d.chargeLeases(ctx); err != nil {
		return nil, err
	}
	a := new(provider.Answer)
	for _, rec := range h.d.Leases() {
		a.Leases = append(a.Leases, &provider.Lease{Id: rec.ID, Incarnation: rec.Incarnation, Ttl: rec.TTL, Ending: rec.Ending})
	}
	return a, nil
}

// leaseKeys lists a lease's keys for a gateway: those at the query's revision, or the current ones if that is 0.
func (h servingReplica) leaseKeys(ctx context.Context, q *provider.LeaseKeys) (a *provider.Answer, err error) {
	a = new(provider.Answer)
	if q.GetRevision() == 0 {
		except, _, _ := keys.CutSet(q.GetExcept()) // the keys to skip, if any
		var size int64
		err = h.d.everyKey(ctx, q.GetLease(), except, func(key []byte) error {
			// This only collects references to the keys, so the memory budget can be charged afterwards.
			a.Keys, size = append(a.Keys, key), size+int64(len(key))+listedKeyBytes
			return nil
		})
		return a, cmp.Or(err, budget.MeterOf(ctx).Charge(ctx, size))
	}
	if err := h.closeRevision(ctx, h.d, q.GetRevision(), nil); err != nil {
		return nil, err
	}
	a.Keys, err = h.d.AttachedAt(ctx, q.GetLease(), q.GetRevision())
	return a, err
}
