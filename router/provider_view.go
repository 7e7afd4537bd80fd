package router

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/provider"
)

// view serves a gateway's query at a given revision (remoteView.query): it reads a range, computes a hash or pins a view.
func (h servingReplica) view(ctx context.Context, q *provider.View) (*provider.Answer, error) {
	req, err := rangeOf(q)
	if err != nil {
		return nil, err
	}
	var spans []keys.Span
	if req != nil {
		spans = []keys.Span{keys.FromRange(req.Key, req.RangeEnd)}
	}
	v, err := h.openAt(ctx, q, spans)
	if err != nil {
		return nil, err
	}
	v.Forget(q.GetCompacted())
	if q.GetOpenPin() {
		pinned := &pinnedView{view: v, release: h.d.Retain(), reading: make(chan struct{}, 1)}
		return &provider.Answer{Session: h.providing.pins.Add(pinned, pinIdleTimeouts*h.timeout)}, nil
	}
	defer v.Close()
	if len(q.GetChildrenOf()) > 0 {
		v.OnlyLeasedChildren(q.GetChildrenOf())
	}
	if len(q.GetValuePrefix()) > 0 {
		v.OnlyLeasedValues(q.GetValuePrefix())
	}
	if q.GetHash() != nil {
		hashed, err := hashOf(ctx, v, q.GetHash())
		return &provider.Answer{Hashed: hashed}, err
	}
	return answerRange(ctx, v, req, int(q.GetChunkBytes()))
}

// rangeOf returns a query's range request, or nil.
func rangeOf(q *provider.View) (*pb.RangeRequest, error) {
	op, ok := q.GetOperation().(*provider.View_RangeRequest)
	if !ok {
		return nil, nil
	}
	req := new(pb.RangeRequest)
	return req, raft.DecodeRequest(op.RangeRequest, req)
}

// openAt opens a view of the replica at the query's revision. It first lets the replica catch up, because the gateway
// may have obtained the revision from another provider.
func (h servingReplica) openAt(ctx context.Context, q *provider.View, spans []keys.Span) (shardView, error) {
	rev := q.GetRevision()
	if q.GetLocked() {
		v := h.d.View()
		return v, v.At(rev)
	}
	ctx, cancel := h.bounded(ctx)
	defer cancel()
	if ordered := h.d.Descriptor().Ordered; ordered && h.d.Resolved() < rev {
		down, err := h.d.unlessDown(ctx, func(ctx context.Context) error { return h.closeRevision(ctx, h.d, rev, nil) })
		if down {
			err = raft.ErrNotLeader // another provider may have resolved rev
		}
		if err != nil {
			return nil, err
		}
	} else if !ordered && h.d.Rev() < rev {
		if err := h.confirm(ctx, h.d); err != nil {
			return nil, err
		}
		if h.d.Rev() < rev {
			return nil, raft.ErrNotLeader
		}
	}
	return h.d.viewAt(ctx, spans, rev, false)
}

// errEnough ends a stream after its first chunks.
var errEnough = errors.New("the answer is full")

// answerRange returns the whole response to a range request if chunkBytes is 0, and otherwise its first chunks.
func answerRange(ctx context.Context, v shardView, req *pb.RangeRequest, chunkBytes int) (*provider.Answer, error) {
	a := new(provider.Answer)
	switch {
	case req == nil:
		return nil, errBadQuery
	case chunkBytes == 0:
		resp, err := v.Range(ctx, req)
		if err != nil {
			return nil, err
		}
		return a, addResponse(a, resp)
	}
	size := 0
	err := v.RangeChunks(ctx, req, chunkBytes, func(chunk *pb.RangeResponse) error {
		if err := addResponse(a, chunk); err != nil {
			return err
		}
		size += proto.Size(chunk)
		if size >= chunkBytes {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return a, err
}

// pinnedView is a view that a gateway reads in several queries.
type pinnedView struct {
	view    shardView
	release func()
	// reading is a semaphore that admits one query at a time.
	reading chan struct{}
}

// Close releases the view, so that the replica can be compacted or deleted.
func (p *pinnedView) Close() {
	p.view.Close()
	p.release()
}

// readPinned serves a pinned view, also after its replica has stopped serving.
func (h *Providing) readPinned(ctx context.Context, q *provider.View) (*provider.Answer, error) {
	p, release, ok := h.pins.Use(q.GetPin())
	if !ok {
		return nil, errNoSession
	}
	defer release()
	if q.GetClosePin() {
		h.pins.Remove(q.GetPin())
	}
	req, err := rangeOf(q)
	if req == nil || err != nil {
		return &provider.Answer{}, err
	}
	select {
	case p.reading <- struct{}{}:
		defer func() { <-p.reading }()
		return answerRange(ctx, p.view, req, int(q.GetChunkBytes()))
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
