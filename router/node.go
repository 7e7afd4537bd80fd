package router

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/provider"
)

// Revision returns the newest revision that this node knows, which is at least any that it has returned to clients. It
// raises the shown revision to the result.
func (r *Router) Revision() int64 {
	for _, d := range r.routes().shards {
		raiseTo(&r.shown, d.Rev())
	}
	return r.shown.Load()
}

// PeekRevision returns the newest revision that this node knows. It does not raise the shown revision, so no client may see it.
func (r *Router) PeekRevision() int64 {
	rev := r.shown.Load()
	for _, d := range r.routes().shards {
		rev = max(rev, d.Rev())
	}
	return rev
}

// ClusterRevision returns a revision that is at least that of every acknowledged write. It needs no data
// shard if the oracle issues the revisions.
func (r *Router) ClusterRevision(ctx context.Context) (rev int64, err error) {
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	err = r.reroute(ctx, func(rt *routing) error {
		if d, err := rt.whole(); err == nil && !d.Descriptor().Ordered {
			err := r.confirm(ctx, d)
			rev = d.Rev()
			return err
		}
		now, err := r.newestRevision(ctx)
		rev = now.Newest
		return err
	})
	return rev, err
}

// ReadOwn checks that every local replica is readable. It contacts no other node.
func (r *Router) ReadOwn(ctx context.Context) error {
	for _, d := range r.routes().local {
		v := d.View()
		_, err := v.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Limit: 1})
		v.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// DBSize returns the logical size in bytes of all retained versions and leases, counting each shard once.
// The sizes of remote shards lag by about a second.
func (r *Router) DBSize() int64 {
	var size int64
	for _, d := range r.routes().shards {
		if r.compactedWhileDown(d) {
			_, current := d.sizes()
			size += current
		} else {
			size += d.size()
		}
	}
	return size
}

// compactedWhileDown reports whether a leaderless shard has yet to apply a compaction that covers all its history. DBSize
// omits that history: it is unreadable, and counting it against the quota would displace the history of healthy shards.
func (r *Router) compactedWhileDown(d dataShard) bool {
	rev := r.system.State().Order.Compacted
	return rev > 0 && d.Compacted() < rev && d.Rev() <= rev && !hasLeader(d)
}

// Sizes returns the logical sizes in bytes of all retained versions, like DBSize, and of the current versions. Both
// include leases and come from the same state of each shard, so retained is at least current.
func (r *Router) Sizes() (retained, current int64) {
	for _, d := range r.routes().shards {
		all, live := d.sizes()
		if r.compactedWhileDown(d) {
			all = live
		}
		retained, current = retained+all, current+live
	}
	return retained, current
}

// LocalSize returns the logical size in bytes of the versions and leases that this node's replicas retain.
func (r *Router) LocalSize() (size int64) {
	for _, d := range r.routes().local {
		retained, _ := d.sizes()
		size += retained
	}
	return size
}

// HashKV hashes the keys at rev, or at the newest revision for 0. It reads the local replicas, or a provider's for a
// remote shard. A compaction up to rev does not change the hash.
func (r *Router) HashKV(ctx context.Context, rev int64) (*pb.HashKVResponse, error) {
	return routed(ctx, r, rev, (*routing).tryHashKV)
}

func (r *routing) tryHashKV(ctx context.Context, rev int64) (resp *pb.HashKVResponse, err error) {
	err = r.hash(ctx, max(rev, 0), func(l *view) error {
		h, err := l.sum(ctx, &provider.Hash{Revision: rev})
		resp = &pb.HashKVResponse{
			Header: &pb.ResponseHeader{Revision: l.rev}, Hash: h.GetSum(), CompactRevision: h.GetCompactRevision(), HashRevision: h.GetRevision(),
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	r.noteShown(resp.Header)
	return resp, nil
}

// Hash hashes everything that the shards retain.
func (r *Router) Hash(ctx context.Context) (sum uint32, err error) {
	err = r.reroute(ctx, func(rt *routing) error {
		// Pass read barriers first. The hash includes each shard's compaction revision, and a compaction takes no revision, so
		// catching up to the newest revision could miss one.
		if rt.layout.State.Order.Begun {
			if err := rt.direct.confirmAll(ctx); err != nil {
				return err
			}
		}
		return rt.hash(ctx, 0, func(l *view) error {
			h, err := l.sum(ctx, &provider.Hash{Whole: true})
			sum = h.GetSum()
			return err
		})
	})
	return sum, err
}

// hash calls fn with a view of all keys at one revision. The view is serializable if the cluster has only ever had one
// data shard, and otherwise linearizable.
func (r *routing) hash(ctx context.Context, rev int64, fn func(*view) error) error {
	for {
		l, err := r.direct.openView(ctx, []keys.Span{{}}, freshness{serializable: len(r.shards) == 1 && !r.layout.State.Resharded(), rev: rev})
		if err != nil {
			return err
		}
		err = fn(l)
		l.close()
		if !errors.Is(err, mvcc.ErrReplaced) {
			return err
		}
	}
}

// sum combines the hashes of the shards in key order.
func (l *view) sum(ctx context.Context, q *provider.Hash) (last *provider.Hashed, err error) {
	if v := l.only(); v != nil {
		return hashOf(ctx, v, q)
	}
	parts, err := l.r.parts(keys.Span{})
	if err != nil {
		return nil, err
	}
	h := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	for _, p := range parts {
		if last, err = hashOf(ctx, l.ofShard(p.d), q); err != nil {
			return nil, err
		}
		if err := binary.Write(h, binary.BigEndian, last.GetSum()); err != nil {
			return nil, err
		}
	}
	return &provider.Hashed{Sum: h.Sum32(), CompactRevision: last.GetCompactRevision(), Revision: last.GetRevision()}, nil
}

// Defragment reclaims the disk space of removed records, without blocking requests.
func (r *Router) Defragment(ctx context.Context) error { return r.compact(ctx) }
