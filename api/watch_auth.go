package api

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
)

// watchAuth says whether the caller may have a watch.
type watchAuth struct {
	request *pb.WatchCreateRequest
	// reason is why not, in etcd's form; empty if it may.
	reason string
	// disabled is the state, if the watch is allowed because auth is disabled. assumed says that no leader has confirmed it.
	disabled *auth.State
	assumed  bool
	// err ends the stream: it can't be known. The client asks elsewhere.
	err error
}

// watched returns the range of a watch as the store knows it.
func watched(r *pb.WatchCreateRequest) (key, end []byte) {
	key, end = r.GetKey(), r.GetRangeEnd()
	if len(key) == 0 {
		key = []byte{0}
	}
	return key, end
}

// authorize finds out whether the caller may have a watch. That takes a leader, and the client's
// watches go on meanwhile. Without one the stream ends when a call's time is over, unless auth is disabled.
func (w *watchStream) authorize(ctx context.Context, r *pb.WatchCreateRequest) error {
	if r.GetStartRevision() < 0 {
		return w.refuse(reasonCompacted)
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

// finishCreate does what the verdict on a watch says.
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

// refuse answers that there will be no watch.
func (w *watchStream) refuse(reason string) error {
	return w.stream.Send(&pb.WatchResponse{
		Header:       w.service.headers.current(),
		WatchId:      noWatch,
		Created:      true,
		Canceled:     true,
		CancelReason: reason,
	})
}
