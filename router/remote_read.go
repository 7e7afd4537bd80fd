package router

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
)

// A read whose keys all lie on one remote shard goes to a provider as a whole, which passes the read barrier and reads in
// one round trip. The gateway checks the permissions.

// readRequest is either a range request (keys) or a transaction that writes nothing (txn).
type readRequest struct {
	keys *pb.RangeRequest
	// queue limits the range to the leased keys directly under the prefix keys.Key.
	queue bool
	// valuePrefix, if set, lets the range omit the values that do not begin with it or have no lease.
	valuePrefix []byte
	// scope, if set, makes the read barrier of an InShard read wait only for the commands that affect one renewal.
	scope *shard.Scope
	txn   *pb.TxnRequest
}

// response is a pb.RangeResponse or a pb.TxnResponse.
type response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

func (q readRequest) spans() (spans []keys.Span) {
	if q.txn == nil {
		return []keys.Span{keys.FromRange(q.keys.Key, q.keys.RangeEnd)}
	}
	mvcc.EachSpan(q.txn, func(s keys.Span, _ bool) bool {
		spans = append(spans, s)
		return true
	})
	return spans
}

// answer serves the request from a view.
func (q readRequest) answer(ctx context.Context, l *view) (response, error) {
	if q.txn == nil {
		for _, v := range l.views {
			if q.queue {
				v.OnlyLeasedChildren(q.keys.Key)
			}
			if len(q.valuePrefix) > 0 {
				v.OnlyLeasedValues(q.valuePrefix)
			}
		}
		return l.rangeKeys(ctx, q.keys)
	}
	if len(q.txn.Success) > 1 || len(q.txn.Failure) > 1 {
		if err := l.expect(ctx, q.txn, (*mvcc.View).Estimate); err != nil {
			return nil, err
		}
	}
	if reads, _ := readOnly(q.txn); !reads {
		return l.evaluateReadOnly(ctx, q.txn)
	}
	return l.txn(ctx, q.txn)
}

// onlyRemote returns the remote shard that owns all keys in spans, or nil.
func (r *routing) onlyRemote(spans []keys.Span) *remoteShard {
	if !r.partial() && r == r.direct {
		return nil
	}
	reads, err := r.readings(spans)
	if err != nil || len(reads) != 1 {
		return nil
	}
	return reads[0].d.remote()
}

// readChecked sends a read to a provider, and checks the caller's permissions on this node.
func (s *remoteShard) readChecked(ctx context.Context, q readRequest, f provider.Read_Freshness, check func(access) error) (resp response, err error) {
	err = s.r.readIn(ctx, &view{views: []opened{{d: s}}}, check, func(*view) error {
		resp, err = s.read(ctx, q, f)
		return err
	})
	return resp, err
}

// read sends a request to a provider and returns its response.
func (s *remoteShard) read(ctx context.Context, q readRequest, f provider.Read_Freshness) (response, error) {
	var request proto.Message = q.keys
	var resp response = new(pb.RangeResponse)
	if q.txn != nil {
		request, resp = q.txn, new(pb.TxnResponse)
	}
	encoded, err := raft.EncodeRequest(request)
	if err != nil {
		return nil, err
	}
	read := &provider.Read{Freshness: f, ValuePrefix: q.valuePrefix, Request: &provider.Read_RangeRequest{RangeRequest: encoded}}
	switch {
	case q.txn != nil:
		read.Request = &provider.Read_TxnRequest{TxnRequest: encoded}
	case q.queue:
		read.Request = &provider.Read_QueueRequest{QueueRequest: encoded}
	}
	leaderless := f == provider.Read_FRESHNESS_SERIALIZABLE
	a, err := s.query(ctx, leaderless, &provider.Query{Scope: encodeScope(q.scope), Query: &provider.Query_Read{Read: read}})
	if err != nil {
		return nil, err
	}
	return resp, decodeOnly(a, resp)
}

// readRange sends a range request to a provider.
func (s *remoteShard) readRange(ctx context.Context, req *pb.RangeRequest, f provider.Read_Freshness) (*pb.RangeResponse, error) {
	return as[*pb.RangeResponse](s.read(ctx, readRequest{keys: req}, f))
}

func (s *remoteShard) rangeStale(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.readRange(ctx, req, provider.Read_FRESHNESS_STALE)
}

// as narrows a response to the type that its request implies.
func as[R response](resp response, err error) (narrowed R, _ error) {
	if err == nil {
		narrowed, _ = resp.(R)
	}
	return narrowed, err
}

var errBadAnswer = errors.New("malformed answer from the provider of a shard")

func decodeOnly(a *provider.Answer, resp proto.Message) error {
	if len(a.GetResponses()) != 1 {
		return errBadAnswer
	}
	return decodeResponse(a.GetResponses()[0], resp)
}

func decodeResponse(encoded []byte, resp proto.Message) error {
	if err := proto.Unmarshal(encoded, resp); err != nil {
		return fmt.Errorf("%w: %w", errBadAnswer, err)
	}
	return nil
}

func addResponse(a *provider.Answer, resp proto.Message) error {
	encoded, err := proto.Marshal(resp)
	if err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	a.Responses = append(a.Responses, encoded)
	return nil
}

func decodeRead(read *provider.Read) (q readRequest, err error) {
	q.valuePrefix = read.GetValuePrefix()
	switch request := read.GetRequest().(type) {
	case *provider.Read_RangeRequest:
		q.keys = new(pb.RangeRequest)
		return q, raft.DecodeRequest(request.RangeRequest, q.keys)
	case *provider.Read_QueueRequest:
		q.keys, q.queue = new(pb.RangeRequest), true
		return q, raft.DecodeRequest(request.QueueRequest, q.keys)
	case *provider.Read_TxnRequest:
		q.txn = new(pb.TxnRequest)
		return q, raft.DecodeRequest(request.TxnRequest, q.txn)
	}
	return q, errBadQuery
}

// read serves a gateway's range or read-only transaction from the local replica, at the requested consistency.
func (h servingReplica) read(ctx context.Context, read *provider.Read, scope *shard.Scope) (*provider.Answer, error) {
	q, err := decodeRead(read)
	if err != nil {
		return nil, err
	}
	q.scope = scope
	a := new(provider.Answer)
	level := read.GetFreshness()
	err = q.withFreshness(level == provider.Read_FRESHNESS_SERIALIZABLE, func(f freshness) error {
		l, err := h.openFresh(ctx, q, level, f)
		if err != nil {
			return err
		}
		defer l.close()
		resp, err := q.answer(ctx, l)
		if err != nil {
			return err
		}
		return addResponse(a, resp)
	})
	if err != nil {
		return nil, err
	}
	return a, nil
}

func (h servingReplica) openFresh(ctx context.Context, q readRequest, level provider.Read_Freshness, f freshness) (*view, error) {
	switch level {
	case provider.Read_FRESHNESS_LINEARIZABLE, provider.Read_FRESHNESS_SERIALIZABLE:
		return h.openView(ctx, q.spans(), f)
	case provider.Read_FRESHNESS_CONFIRMED:
		return h.openInShard(ctx, reading{h.d, q.spans()}, q.scope, h.confirmScope)
	case provider.Read_FRESHNESS_STALE:
		return h.viewOfNewest(h.d), nil
	}
	return nil, errBadQuery
}
