package keyspace

import (
	"context"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/router"
)

// Range is etcd's Range.
func (k *Keyspace) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := validate.Range(r); err != nil {
		return nil, err
	}
	return k.Read(ctx, router.Query{Range: r})
}

// Read serves a query that the server has built. It authenticates the caller, unless the result is only for the server's own use.
func (k *Keyspace) Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	if q.Consistency.Internal() {
		return k.meteredRead(ctx, q)
	}
	return readAsCaller(ctx, k, k.meteredRead, q)
}

// ReadAsServer serves a query with the server's permissions. The response header has only the revision.
func (k *Keyspace) ReadAsServer(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	return k.meteredRead(auth.With(ctx, auth.Server), q)
}

// readAsCaller authenticates the caller, calls read and completes the header of its response, which may be nil.
func readAsCaller[Request any](
	ctx context.Context, k *Keyspace, read func(context.Context, Request) (*pb.RangeResponse, error), r Request,
) (*pb.RangeResponse, error) {
	resp, err := checked(ctx, k.Gate, needNothing, func(ctx context.Context) (*pb.RangeResponse, error) {
		return read(ctx, r)
	})
	if err != nil || resp == nil {
		return nil, err
	}
	resp.Header = k.Headers.Fill(resp.Header)
	return resp, nil
}

// RangeStream passes a range to emit in chunks of about MaxRequestBytes. The last has Header, More and Count.
// It is not metered: the caller reserves the memory of two chunks.
func (k *Keyspace) RangeStream(ctx context.Context, r *pb.RangeRequest, emit func(*pb.RangeResponse) error) error {
	if err := validate.RangeStream(r); err != nil {
		return err
	}
	_, err := checked(ctx, k.Gate, needNothing, func(ctx context.Context) (none struct{}, _ error) {
		if err := k.trusted(ctx, router.Single, r.GetSerializable()); err != nil {
			return none, err
		}
		return none, k.router.RangeStream(ctx, r, k.Limits.MaxRequestBytes, func(chunk *pb.RangeResponse) error {
			if chunk.Header != nil {
				chunk.Header = k.Headers.Fill(chunk.Header)
			}
			return emit(chunk)
		})
	})
	return err
}

// WriteSnapshot writes a backup, unless this node's data may be corrupt. The caller must have required the root role.
func (k *Keyspace) WriteSnapshot(ctx context.Context, w io.Writer, sizer backup.Sizer) error {
	if err := k.trusted(ctx, router.Single, false); err != nil {
		return err
	}
	return k.router.WriteSnapshot(ctx, w, sizer)
}

// ReadOwn checks that this node's replicas can be read and trusted. It waits for no other node, and needs no caller.
func (k *Keyspace) ReadOwn(ctx context.Context) error {
	if err := k.trusted(ctx, router.Single, true); err != nil {
		return err
	}
	return k.router.ReadOwn(ctx)
}

// NewWatchGroup returns watchers that check no permissions. The caller needs an AccessCheck to send their events.
func (k *Keyspace) NewWatchGroup() router.Watchers { return k.router.NewWatchGroup() }

// Divided reports whether the keys of a range lie on several shards.
func (k *Keyspace) Divided(key, end []byte) bool { return k.router.Divided(key, end) }

// BatchShard returns the shard of a key, or 0 if no shard owns it in this node's map. local says that this node serves the
// shard from its own replica. It never waits.
func (k *Keyspace) BatchShard(key []byte) (shard uint64, local bool) { return k.router.BatchShard(key) }
