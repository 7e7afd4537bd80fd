package router

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
)

var entryMark = []byte(lockcmd.EntryMark)

// Read serves a query.
func (r *Router) Read(ctx context.Context, q Query) (*pb.RangeResponse, error) {
	req := readRequest{keys: q.Range, queue: q.Filter == Queue, scope: q.Scope}
	if q.Filter != AllKeys {
		req.valuePrefix = entryMark
	}
	switch q.Consistency {
	case InShard:
		return routed(ctx, r, req, (*routing).tryRangeInShard)
	case Peek:
		return r.peek(ctx, req, q.MinRevision)
	case Hint:
		d, err := r.routes().span(keys.FromRange(q.Range.Key, q.Range.RangeEnd))
		if err != nil {
			return nil, err
		}
		return d.rangeStale(ctx, q.Range)
	case AsRequested:
	}
	return routed(ctx, r, req, (*routing).readRange)
}

// readRange authorizes and serves a range request.
func (r *routing) readRange(ctx context.Context, q readRequest) (*pb.RangeResponse, error) {
	check := func(a access) error { return a.users.Read(a.id, q.keys.Key, q.keys.RangeEnd) }
	return as[*pb.RangeResponse](r.read(ctx, q, q.keys.Serializable, check))
}

// read serves a range or a read-only transaction that passes the permission check.
func (r *routing) read(ctx context.Context, q readRequest, serializable bool, check func(access) error) (resp response, err error) {
	spans := q.spans()
	if s := r.onlyRemote(spans); s != nil {
		level := provider.Read_FRESHNESS_LINEARIZABLE
		if serializable {
			level = provider.Read_FRESHNESS_SERIALIZABLE
		}
		resp, err = s.readChecked(ctx, q, level, check)
	} else {
		err = q.withFreshness(serializable, func(f freshness) error {
			return r.readAt(ctx, spans, f, check, func(l *view) error {
				resp, err = q.answer(ctx, l)
				return err
			})
		})
	}
	if err != nil {
		return nil, err
	}
	r.noteShown(resp.GetHeader())
	return resp, nil
}

// readAt calls read with a view of spans at one revision. It fails if check denies access, or if the permissions
// changed before the read ended. It retries if a snapshot replaces a store under the view.
func (r *routing) readAt(ctx context.Context, spans []keys.Span, f freshness, check func(access) error, read func(*view) error) error {
	for {
		l, err := r.openView(ctx, spans, f)
		if err != nil {
			return r.refusal(ctx, check, err)
		}
		err = r.readIn(ctx, l, check, read)
		l.close()
		if !errors.Is(err, mvcc.ErrReplaced) {
			return err
		}
	}
}

// refusal returns the error for a request that failed with err before its permission check. Auth errors take
// precedence, so that an unauthorized caller learns nothing about revisions or split keys.
func (r *routing) refusal(ctx context.Context, check func(access) error, err error) error {
	if !errors.Is(err, mvcc.ErrFutureRev) && !errors.Is(err, mvcc.ErrCompacted) && !errors.Is(err, ErrSeveralShards) {
		return err
	}
	a, failed := r.access(ctx)
	if failed != nil {
		return failed
	}
	if refused := check(a); refused != nil {
		return refused
	}
	if outdated := a.current(); outdated != nil {
		return outdated
	}
	return err
}

func (r *Router) readIn(ctx context.Context, l *view, check func(access) error, read func(*view) error) error {
	a, err := r.access(ctx)
	if err != nil {
		return err
	}
	if err := check(a); err != nil {
		return err
	}
	err = read(l)
	for _, v := range l.views {
		if changed := a.stillValid(v.d); changed != nil {
			return changed
		}
	}
	return err
}

// RangeStream serves a range request in chunks of about maxBytes, all at one revision.
func (r *Router) RangeStream(ctx context.Context, req *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	return r.reroute(ctx, func(rt *routing) error {
		defer rt.retain()()
		return rt.tryRangeStream(ctx, req, maxBytes, emit)
	})
}

func (r *routing) tryRangeStream(ctx context.Context, req *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	span := keys.FromRange(req.Key, req.RangeEnd)
	check := func(a access) error { return a.users.Read(a.id, req.Key, req.RangeEnd) }
	l, err := r.openView(ctx, []keys.Span{span}, rangeFreshness(req.Serializable, req.Revision))
	if err != nil {
		return r.refusal(ctx, check, err)
	}
	defer l.close()
	if err := r.readIn(ctx, l, check, func(*view) error { return nil }); err != nil {
		return err
	}
	sent := false
	err = l.stream(ctx, req, maxBytes, func(chunk *pb.RangeResponse) error {
		sent = true
		r.noteShown(chunk.Header)
		return emit(chunk)
	})
	if sent && errors.Is(err, shard.ErrFrozen) {
		return mvcc.ErrReplaced // a remote shard has been retired, and a retry would repeat keys
	}
	return err
}
