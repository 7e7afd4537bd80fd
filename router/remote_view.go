package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/provider"
)

// remoteView reads a remote shard at a revision. Each read is a query of its own, which any provider can
// answer, unless the view is pinned.
type remoteView struct {
	s              *remoteShard
	rev, compacted int64
	childrenOf     []byte
	valuePrefix    []byte

	// locked caches responses by request if a transaction has locked the view's keys, and is otherwise nil. The keys may
	// change after the decision, so later reads must come from this cache. Once sealed is set, no query goes to a provider.
	locked map[string]*provider.Answer
	sealed bool

	// pin is the ID of the view that node pinnedAt keeps open for this gateway, or 0 if there is none. unpin releases it.
	pin, pinnedAt uint64
	unpin         context.CancelFunc
}

func (s *remoteShard) viewAt(_ context.Context, _ []keys.Span, rev int64, _ bool) (shardView, error) {
	if rev < s.oldest.Load() {
		return nil, errMoved
	}
	return &remoteView{s: s, rev: rev, compacted: -1}, nil
}

func (s *remoteShard) newestView() shardView {
	return &remoteView{s: s, rev: unknownRev - 1, compacted: -1, locked: make(map[string]*provider.Answer)}
}

func (s *remoteShard) changesAbove(ctx context.Context, rev int64, n int) ([]int64, error) {
	a, err := s.query(ctx, false, &provider.Query{Query: &provider.Query_Changes{Changes: &provider.Changes{Above: rev, Limit: int64(n)}}})
	return a.GetRevisions(), err
}

// Rev returns the view's revision.
func (v *remoteView) Rev() int64 { return v.rev }

// At sets the revision. If a compaction has passed it, reads return mvcc.ErrReplaced.
func (v *remoteView) At(rev int64) error {
	v.rev = rev
	return nil
}

// Forget makes requests for revisions below rev fail as compacted.
func (v *remoteView) Forget(rev int64) { v.compacted = max(v.compacted, rev) }

// OnlyLeasedChildren limits ranges to the leased keys directly under dir.
func (v *remoteView) OnlyLeasedChildren(dir []byte) { v.childrenOf = dir }

// OnlyLeasedValues lets ranges omit the values that do not begin with prefix or have no lease.
func (v *remoteView) OnlyLeasedValues(prefix []byte) { v.valuePrefix = prefix }

// Close releases the pin, if there is one.
func (v *remoteView) Close() {
	if v.unpin != nil {
		v.unpin()
	}
}

// query completes q with the view's settings and sends it.
func (v *remoteView) query(ctx context.Context, q *provider.View) (*provider.Answer, error) {
	q.Revision, q.Compacted, q.ChildrenOf, q.Locked, q.Pin = v.rev, v.compacted, v.childrenOf, v.locked != nil, v.pin
	q.ValuePrefix = v.valuePrefix
	if v.pin != 0 {
		return v.s.queryNode(ctx, v.pinnedAt, q)
	}
	a, err := v.s.query(ctx, true, &provider.Query{Query: &provider.Query_View{View: q}})
	if errors.Is(err, mvcc.ErrReplaced) && v.locked == nil {
		// The provider has compacted v.rev. Remember that, so that the retry chooses a later revision.
		raiseTo(&v.s.oldest, min(v.rev+1, v.s.rev.Load()))
	}
	return a, err
}

func (s *remoteShard) queryNode(ctx context.Context, node uint64, q *provider.View) (*provider.Answer, error) {
	ctx, cancel := s.r.bounded(ctx)
	defer cancel()
	return s.at(provider.Target{Node: node, Over: ctx}).Query(ctx, &provider.Query{Query: &provider.Query_View{View: q}})
}

var errNotFetched = errors.New("the transaction's response needs keys that it did not read before its commit")

// Range serves a range request.
func (v *remoteView) Range(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	encoded, err := raft.EncodeRequest(req)
	if err != nil {
		return nil, err
	}
	a := v.locked[string(encoded)]
	if a == nil {
		if v.sealed {
			return nil, errNotFetched
		}
		if a, err = v.query(ctx, &provider.View{Operation: &provider.View_RangeRequest{RangeRequest: encoded}}); err != nil {
			return nil, err
		}
		if v.locked != nil {
			v.locked[string(encoded)] = a
		}
	} else if err := budget.MeterOf(ctx).Charge(ctx, int64(proto.Size(a))); err != nil {
		return nil, err
	}
	resp := new(pb.RangeResponse)
	return resp, decodeOnly(a, resp)
}

// RangeStream serves a range in chunks. Unlike a local view, an unpinned remote one blocks no compaction while emit waits.
func (v *remoteView) RangeStream(ctx context.Context, req *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	return v.RangeChunks(ctx, req, maxBytes, emit)
}

// RangeChunks serves a range request in chunks. Each query continues after the last key of the one before.
func (v *remoteView) RangeChunks(ctx context.Context, req *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	rest, sent := proto.CloneOf(req), int64(0)
	for {
		chunks, err := v.nextChunks(ctx, rest, maxBytes)
		if err != nil {
			return err
		}
		before := sent
		for _, chunk := range chunks {
			if chunk.Header != nil {
				chunk.Count += before
				return emit(chunk)
			}
			sent, rest.Key = sent+int64(len(chunk.Kvs)), keys.Next(chunk.Kvs[len(chunk.Kvs)-1].Key)
			if err := emit(chunk); err != nil {
				return err
			}
		}
		if req.Limit > 0 {
			rest.Limit = req.Limit - sent
		}
	}
}

// EachWithoutValue is mvcc.View's. The values cross the network all the same.
func (v *remoteView) EachWithoutValue(ctx context.Context, span keys.Span, fn func(kv *mvccpb.KeyValue, valueBytes int) error) error {
	return eachKey(ctx, v, span, func(kv *mvccpb.KeyValue) error {
		valueBytes := len(kv.Value)
		kv.Value = nil
		return fn(kv, valueBytes)
	})
}

// nextChunks fetches one or more chunks from the start of req's range. Only the final chunk of the range can be empty.
func (v *remoteView) nextChunks(ctx context.Context, req *pb.RangeRequest, maxBytes int) (chunks []*pb.RangeResponse, err error) {
	encoded, err := raft.EncodeRequest(req)
	if err != nil {
		return nil, err
	}
	a, err := v.query(ctx, &provider.View{ChunkBytes: int64(max(maxBytes, 1)), Operation: &provider.View_RangeRequest{RangeRequest: encoded}})
	switch {
	case errors.Is(err, mvcc.ErrReplaced) && v.pin == 0:
		return nil, mvcc.ErrCompacted // a stream cannot start again at a later revision
	case err != nil:
		return nil, err
	case len(a.GetResponses()) == 0:
		return nil, errBadAnswer
	}
	for _, encoded := range a.GetResponses() {
		chunk := new(pb.RangeResponse)
		if err := decodeResponse(encoded, chunk); err != nil {
			return nil, err
		}
		if chunk.Header == nil && len(chunk.Kvs) == 0 {
			return nil, errBadAnswer
		}
		chunks = append(chunks, chunk)
	}
	return chunks, nil
}

// pinIdleTimeouts is the number of request timeouts after which a provider releases an unused pinned view.
const pinIdleTimeouts = 4

// openPin pins the view on one provider until Close, so that neither a compaction nor a reshard ends it.
func (v *remoteView) openPin(ctx context.Context) error {
	s := v.s
	err := s.retry(ctx, true, func(ctx context.Context, to provider.Target) error {
		a, err := s.queryNode(ctx, to.Node, &provider.View{Revision: v.rev, Compacted: v.compacted, Operation: &provider.View_OpenPin{OpenPin: true}})
		v.pin, v.pinnedAt = a.GetSession(), to.Node
		return err
	})
	if err != nil {
		return err
	}
	pinned, unpin := context.WithCancel(context.WithoutCancel(ctx))
	v.unpin = unpin
	return s.r.background(func(ctx context.Context) {
		// Keep the pin alive until Close. Ignore errors: a lost pin fails the next read, and an unreleased one times out.
		for {
			select {
			case <-time.After(s.r.timeout):
				_, _ = s.queryNode(ctx, v.pinnedAt, &provider.View{Pin: v.pin})
			case <-pinned.Done():
				_, _ = s.queryNode(ctx, v.pinnedAt, &provider.View{Pin: v.pin, Operation: &provider.View_ClosePin{ClosePin: true}})
				return
			case <-ctx.Done():
				return
			}
		}
	})
}

func hashOf(ctx context.Context, v shardView, q *provider.Hash) (h *provider.Hashed, err error) {
	switch v := v.(type) {
	case *remoteView:
		a, err := v.query(ctx, &provider.View{Operation: &provider.View_Hash{Hash: q}})
		return a.GetHashed(), err
	case *mvcc.View:
		h = new(provider.Hashed)
		if q.GetWhole() {
			h.Sum, err = v.Hash()
		} else {
			h.Sum, h.CompactRevision, h.Revision, err = v.HashKV(q.GetRevision())
		}
		return h, err
	}
	return nil, fmt.Errorf("hash: unexpected view type %T", v)
}
