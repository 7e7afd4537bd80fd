package mvcc

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// RangeChunks serves a range request in chunks of up to about maxBytes, so that the whole response is never in memory.
// Only the last chunk has Header, More and Count. An empty result takes one chunk, as does a request with count_only,
// filters or an order other than ascending keys. If emit fails, RangeChunks returns its error.
func (v *View) RangeChunks(ctx context.Context, req *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	return v.chunks(ctx, req, maxBytes, func(resp *pb.RangeResponse, _ int64, _ bool) error { return emit(resp) })
}

// RangeStream is RangeChunks for an emit that waits for a client. It unpins the view while emit runs, so that a slow
// client does not block CompactPhysically, and closes the view when it returns. A compaction above the revision being read ends the
// stream with ErrCompacted.
func (v *View) RangeStream(ctx context.Context, req *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	defer v.Close()
	return v.chunks(ctx, req, maxBytes, func(resp *pb.RangeResponse, rev int64, last bool) error {
		v.Close()
		if err := emit(resp); err != nil || last {
			return err
		}
		return v.reopen(rev)
	})
}

// EachWithoutValue calls fn in key order for the keys in span, with the length of each value, until fn fails. It reads no
// current value from Pebble. kv is valid during the call.
func (v *View) EachWithoutValue(ctx context.Context, span keys.Span, fn func(kv *mvccpb.KeyValue, valueBytes int) error) error {
	const chunkBytes = 1 << 20
	c := chunker{v: v, req: &pb.RangeRequest{KeysOnly: true}, rest: span, maxBytes: chunkBytes, maxKeys: maxChunkKeys}
	c.rev, c.past = v.at(c.req)
	var kv mvccpb.KeyValue
	for {
		items, more, err := c.items(ctx)
		if err := v.checkReplaced(err); err != nil {
			return err
		}
		for _, it := range items {
			it.fill(&kv)
			if err := fn(&kv, int(it.size)); err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
		c.rest.Start = keys.Next(kv.Key)
	}
}

// chunks calls emit with each chunk of the response, the revision being read, and whether the chunk is the last.
func (v *View) chunks(
	ctx context.Context, req *pb.RangeRequest, maxBytes int, emit func(resp *pb.RangeResponse, rev int64, last bool) error,
) error {
	if err := v.checkRev(req.Revision); err != nil {
		return err
	}
	c := chunker{v: v, req: req, maxBytes: maxBytes, maxKeys: firstChunkKeys}
	c.rev, c.past = v.at(req)
	if req.CountOnly || len(req.RangeEnd) == 0 || hasFilters(req) ||
		req.SortTarget != pb.RangeRequest_KEY || req.SortOrder == pb.RangeRequest_DESCEND {
		resp, err := v.Range(ctx, req)
		if err != nil {
			return err
		}
		return emit(resp, c.rev, true)
	}
	c.rest = keys.FromRange(req.Key, req.RangeEnd)
	for {
		resp, last, err := c.next(ctx)
		if err := v.checkReplaced(err); err != nil {
			return err
		}
		if err := emit(resp, c.rev, last); err != nil || last {
			return err
		}
	}
}

// The first chunk has at most firstChunkKeys keys, for low latency. The limit then doubles up to maxChunkKeys.
const (
	firstChunkKeys = 10
	maxChunkKeys   = firstChunkKeys << 16
)

// chunker splits a range response into chunks.
type chunker struct {
	v   *View
	req *pb.RangeRequest
	// rev is the revision being read. past is set if it is historical.
	rev  int64
	past bool
	// rest is the unread part of the span, and sent the number of keys returned so far.
	rest     keys.Span
	sent     int64
	maxKeys  int
	maxBytes int
}

// next returns the next chunk and whether it is the last.
func (c *chunker) next(ctx context.Context) (resp *pb.RangeResponse, last bool, err error) {
	items, more, err := c.items(ctx)
	if err != nil {
		return nil, false, err
	}
	resp = &pb.RangeResponse{}
	if resp.Kvs, err = c.v.kvs(ctx, c.req, items); err != nil {
		return nil, false, err
	}
	c.sent += int64(len(items))
	c.maxKeys = min(2*c.maxKeys, maxChunkKeys)
	if more {
		c.rest.Start = keys.Next(items[len(items)-1].key())
	}
	if more && c.sent != c.req.Limit {
		return resp, false, nil
	}
	resp.Header = &pb.ResponseHeader{Revision: c.v.rev}
	resp.More = more
	resp.Count = c.sent
	if more {
		n, err := c.remaining(ctx)
		if err != nil {
			return nil, false, err
		}
		resp.Count += int64(n)
	}
	return resp, true, nil
}

// items returns the versions of the next chunk, at least one if there is any,
// and whether more follow them.
func (c *chunker) items(ctx context.Context) (items []*item, more bool, err error) {
	room, size := c.maxKeys, int64(0)
	if c.req.Limit > 0 {
		room = int(min(int64(room), c.req.Limit-c.sent))
	}
	add := func(it *item) bool {
		size += it.chunkBytes(c.req.KeysOnly)
		more = len(items) == room || len(items) > 0 && size > int64(c.maxBytes)
		if !more {
			items = append(items, it)
		}
		return !more
	}
	if !c.past {
		c.v.ascend(c.rest, add)
		return items, more, ctx.Err()
	}
	collector := c.v.newPastCollector(c.req)
	collector.limit, collector.maxBytes, collector.uncounted = room+1, max(int64(c.maxBytes), 1), true
	f, err := c.findPast(ctx, collector)
	for _, it := range f.items {
		if !add(it) {
			break
		}
	}
	return items, more, err
}

// chunkBytes returns the size that a version adds to a chunk.
func (it *item) chunkBytes(keysOnly bool) int64 {
	if keysOnly {
		return it.bytes() - int64(it.size)
	}
	return it.bytes()
}

// remaining counts the keys in the unread part of the span.
func (c *chunker) remaining(ctx context.Context) (int, error) {
	if !c.past {
		return c.v.count(c.rest), nil
	}
	f, err := c.findPast(ctx, &pastCollector{none: true})
	return f.count, err
}

// findPast reads the unread part of the span. It releases any slot in the CPU budget, because the caller may wait for a client next.
func (c *chunker) findPast(ctx context.Context, collector *pastCollector) (found, error) {
	defer c.v.turn.Release()
	f, err := c.v.findPast(ctx, c.rest, c.rev, collector)
	return f, cmp.Or(err, ctx.Err())
}
