package shard

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/invariant"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// Offline holds one stopped replica of each data shard, for recovery from quorum loss. It resolves cross-shard work
// with the same commands that the leaders would have used.
type Offline struct {
	shards map[uint64]*offlineShard
	// owner returns a lease's owning shard.
	owner func(lease int64) uint64
}

type offlineShard struct {
	*Data

	raft *raft.Offline
}

// NewOffline returns an empty Offline. owner returns a lease's owning shard.
func NewOffline(owner func(lease int64) uint64) *Offline {
	return &Offline{shards: make(map[uint64]*offlineShard), owner: owner}
}

// Add opens the state of a shard's replica, and applies all of its log.
func (o *Offline) Add(db *pebble.DB, replica *raft.Offline) (*Data, error) {
	r := replica.Replica()
	d, err := open(db, r.ShardID(), r.ReplicaID())
	if err != nil {
		return nil, err
	}
	d.replica, d.observer, d.log = r, unobserved{}, slog.New(slog.DiscardHandler)
	d.physicalCompactor = newPhysicalCompactor(d.store, nil, d.observer, d.log)
	d.physicalCompactor.close() // recovery needs no physical compaction
	if err := replica.Replay(d); err != nil {
		return nil, fmt.Errorf("apply log of shard %d: %w", r.ShardID(), err)
	}
	o.shards[r.ShardID()] = &offlineShard{d, replica}
	return d, nil
}

// Remove drops a shard that was added and turns out not to be needed.
func (o *Offline) Remove(shardID uint64) { delete(o.shards, shardID) }

// sorted returns the shards in ID order.
func (o *Offline) sorted() []*offlineShard {
	shards := make([]*offlineShard, 0, len(o.shards))
	for _, id := range slices.Sorted(maps.Keys(o.shards)) {
		shards = append(shards, o.shards[id])
	}
	return shards
}

// Torn is a committed cross-shard transaction whose changes on one shard are lost.
type Torn struct {
	// Rev is the transaction's revision.
	Rev     int64
	ShardID uint64
}

// Resolution is the result of ResolveTransactions.
type Resolution struct {
	// Finished counts the committed transactions that were applied, once per participant. Dropped counts the transactions
	// that were aborted because no shard had committed them.
	Finished, Dropped int
	Torn              []Torn
}

// ResolveTransactions resolves all cross-shard transactions. If the primary shard has committed one, the prepared participants apply
// their changes. All others are aborted: no client saw them succeed, unless the commit record is lost.
func (o *Offline) ResolveTransactions() (s Resolution, err error) {
	// Record the revisions first, because finishing a transaction can raise them.
	revs := make(map[uint64]int64)
	for id, d := range o.shards {
		revs[id] = d.store.Rev()
	}
	for _, primary := range o.sorted() {
		committed := primary.transactions.AllCommitted()
		for id, c := range committed {
			for _, share := range c.Shares {
				if err := o.finish(id, c, share, revs, &s); err != nil {
					return s, err
				}
			}
		}
		if err := primary.apply(kindForgetCommitted, slices.Collect(maps.Keys(committed))); err != nil {
			return s, err
		}
	}
	dropped := make(map[commit.ID]bool)
	for _, d := range o.sorted() {
		held := slices.Collect(maps.Keys(d.transactions.AllHeld()))
		for _, id := range held {
			if rev := o.committed(id); rev != 0 {
				s.Torn = append(s.Torn, Torn{rev, d.replica.ShardID()})
			} else {
				dropped[id] = true
			}
		}
		if err := d.apply(kindAbort, held); err != nil {
			return s, err
		}
		if left := d.Unresolved(); left.KeyLocks > 0 || left.Unfinished > 0 {
			invariant.Violated("shard %d has not settled %+v", d.replica.ShardID(), left)
		}
	}
	s.Dropped = len(dropped)
	slices.SortFunc(s.Torn, func(a, b Torn) int {
		if a.Rev != b.Rev {
			return int(min(max(a.Rev-b.Rev, -1), 1))
		}
		return int(min(max(int64(a.ShardID)-int64(b.ShardID), -1), 1))
	})
	return s, nil
}

// finish applies a committed transaction on one participant. revs are the shards' revisions after log replay.
func (o *Offline) finish(id commit.ID, c commit.Committed, share commit.Share, revs map[uint64]int64, s *Resolution) error {
	d := o.shards[share.ShardID]
	if d == nil {
		return nil // nothing to apply: the shard is lost, or was retired and so had no prepared transactions
	}
	_, held := d.transactions.Held(id)
	_, ended := d.transactions.Outcome(id)
	switch {
	case held:
		s.Finished++
		payload := commit.AppendFinishes(nil, []commit.Finish{{ID: id, Rev: c.Rev, Ops: share.Ops}})
		return d.raft.Apply(raft.Kind(kindFinish), payload)
	case !ended && revs[share.ShardID] < c.Rev:
		// The participant's surviving log ends before the Prepare.
		s.Torn = append(s.Torn, Torn{c.Rev, share.ShardID})
	}
	return nil
}

// committed returns a transaction's revision if any shard has recorded its commit, and otherwise 0.
func (o *Offline) committed(id commit.ID) int64 {
	for _, d := range o.shards {
		if rev, _ := d.transactions.Outcome(id); rev != 0 {
			return rev
		}
	}
	return 0
}

// apply applies a command whose payload is a list of transaction IDs.
func (d *offlineShard) apply(kind Kind, ids []commit.ID) error {
	if len(ids) == 0 {
		return nil
	}
	return d.raft.Apply(raft.Kind(kind), commit.AppendIDs(nil, ids...))
}

// LostTTL is the TTL, in seconds, of a recovered lease whose keys survive but whose grant is lost. It gives a live
// client time to renew, and lets an abandoned lease expire soon.
const LostTTL = 60

// OfflineLeases are the leases of all shards.
type OfflineLeases struct {
	// TTLs maps the IDs of live leases to their TTLs in seconds.
	TTLs map[int64]int64
	// Lost counts the live leases whose grant is lost. They get LostTTL.
	Lost int
	// Order lists the live leases' IDs in the order in which a restore must grant them (lease.GrantOrder).
	Order []int64

	// ended records, per shard, whether each lease with keys there has ended.
	ended map[uint64]map[int64]bool
}

// Ended reports whether a lease with keys on a shard has ended, so that those keys count as deleted.
func (l *OfflineLeases) Ended(shardID uint64, id int64) bool { return l.ended[shardID][id] }

// Leases returns the recovered leases. A lease counts as ended on all shards if it is marked as ending, or if its
// owning shard once granted it and no longer has it.
func (o *Offline) Leases() *OfflineLeases {
	l := &OfflineLeases{TTLs: make(map[int64]int64), ended: make(map[uint64]map[int64]bool)}
	records := make(map[int64]lease.Record)
	for id, d := range o.shards {
		for _, rec := range d.leases.All() {
			if !rec.Ending && o.owner(rec.ID) == id {
				l.TTLs[rec.ID], records[rec.ID] = rec.TTL, rec
			}
		}
	}
	for _, d := range o.sorted() {
		ended := make(map[int64]bool)
		l.ended[d.replica.ShardID()] = ended
		v := d.store.View()
		v.EachLease(func(id int64, _ []byte) bool {
			if _, seen := ended[id]; !seen {
				over, lost := o.leaseOf(d, id)
				ended[id] = over
				if _, known := l.TTLs[id]; lost && !known {
					l.TTLs[id], records[id] = LostTTL, lease.Record{}
					l.Lost++
				}
			}
			return true
		})
		v.Close()
	}
	l.Order = lease.GrantOrder(records)
	return l
}

// leaseOf reports whether a lease with keys on d has ended, and whether its grant is lost.
func (o *Offline) leaseOf(d *offlineShard, id int64) (ended, lost bool) {
	ref, known := d.leases.RefOf(id)
	if !known {
		return true, false
	}
	owner := o.shards[o.owner(id)]
	if owner == nil {
		return false, true // no replica of the owning shard survives
	}
	rec, ok := owner.leases.Get(id)
	switch {
	case ref.Incarnation > owner.leases.Granted():
		return false, true
	case !ok, rec.Incarnation != ref.Incarnation:
		return true, false
	}
	return rec.Ending, false
}
