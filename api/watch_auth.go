package api

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/api/apierr"
)

// watchAuth is the result of authorizing a watch.
type watchAuth struct {
	request *pb.WatchCreateRequest
	// reason is etcd's cancel reason if the watch is denied, and otherwise empty.
	reason string
	// disabled is set, to the local auth state, if the watch is allowed only because auth is disabled. assumed is
	// true if no leader has confirmed that auth is disabled.
	disabled *auth.State
	assumed  bool
	// err is set if the permissions could not be checked. It ends the stream, so that the client tries another node.
	err error
}

// watched returns the key range of a watch. An empty key becomes the lowest key.
func watched(r *pb.WatchCreateRequest) (key, end []byte) {
	key, end = r.GetKey(), r.GetRangeEnd()
	if len(key) == 0 {
		key = []byte{0}
	}
	return key, end
}

// authorize starts the permission check of a create request. That needs a leader, so it runs in the background while
// events are sent. Without a leader the stream ends after the request timeout, unless auth is disabled.
func (w *watchStream) authorize(ctx context.Context, r *pb.WatchCreateRequest) error {
	if r.GetStartRevision() < 0 {
		return w.refuse(apierr.ReasonCompacted)
	}
	if w.stillAssumes(ctx) {
		return w.createAssuming(ctx, r)
	}
	if err := w.checkAssumption(ctx); err != nil {
		return err
	}
	authorized := make(chan watchAuth, 1)
	w.authorized = authorized
	w.authorizing.Go(func() {
		key, end := watched(r)
		v := w.service.gate.authorizeWatch(ctx, key, end)
		v.request = r
		authorized <- v
	})
	return nil
}

// finishCreate creates or rejects a watch after its authorization.
func (w *watchStream) finishCreate(ctx context.Context, v watchAuth) error {
	w.authorized = nil
	if err := cmp.Or(v.err, w.checkAssumption(ctx)); err != nil {
		return err
	}
	if v.reason != "" {
		return w.refuse(v.reason)
	}
	if w.assumption = nil; v.disabled != nil {
		w.assumption = &assumption{users: v.disabled}
	}
	if v.assumed {
		return w.createAssuming(ctx, v.request)
	}
	return w.create(v.request)
}

// refuse sends the response that rejects a create request.
func (w *watchStream) refuse(reason string) error {
	return w.stream.Send(&pb.WatchResponse{
		Header:       w.service.headers.current(),
		WatchId:      noWatch,
		Created:      true,
		Canceled:     true,
		CancelReason: reason,
	})
}
