package recovery

import (
	"context"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/shard"
)

// Bump is added to the highest surviving revision. It exceeds the number of revisions that a cluster can have written and
// lost, so the fencing tokens that the lost nodes issued stay below all new ones.
const Bump = 1_000_000_000

// LostTTL is the time to live, in seconds, of leases whose grants are lost.
const LostTTL = shard.LostTTL

// chunk is about how many bytes of keys are read at a time.
const chunk = 1 << 20

// Save writes a backup of the surviving data, with the records that a restore needs.
func (r *Recovered) Save(ctx context.Context, w io.Writer) error {
	return backup.Save(w, r.Revision, func(b *backup.Writer) error {
		b.Bump(Bump)
		b.ClusterVersion(r.system.Cluster.Version)
		b.Layout(r.system.BackupLayout())
		for _, id := range r.Leases.Order {
			b.Lease(&pb.LeaseGrantRequest{ID: id, TTL: r.Leases.TTLs[id]})
		}
		b.Users(r.system.Auth.Messages())
		positions := keys.Positions(keys.Span{})
		owned := r.owners.Locate(positions.Start, positions.End)
		for i, owner := range owned {
			if owner.Shard == 0 {
				continue // lost
			}
			span := keys.Span{Start: []byte{0}}
			if i > 0 {
				span.Start = keys.AtPosition(owner.Start)
			}
			if i+1 < len(owned) {
				span.End = keys.AtPosition(owned[i+1].Start)
			}
			if err := r.saveSpan(ctx, b, span, owner.Shard); err != nil {
				return err
			}
		}
		return nil
	}, r.system.Quotas.List...)
}

// saveSpan writes the keys of a span that one shard owns.
func (r *Recovered) saveSpan(ctx context.Context, b *backup.Writer, span keys.Span, shardID uint64) error {
	v := r.data[shardID].Store().View()
	defer v.Close()
	all := &pb.RangeRequest{Key: span.Start, RangeEnd: span.RangeEnd()}
	return v.RangeChunks(ctx, all, chunk, func(resp *pb.RangeResponse) error {
		for _, kv := range resp.Kvs {
			if kv.Lease == 0 || !r.Leases.Ended(shardID, kv.Lease) {
				b.Key(kv)
			}
		}
		return b.Err()
	})
}
