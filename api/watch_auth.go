package api

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
)

// watchAuth is the result of authorizing a watch.
type watchAuth struct {
	request *pb.WatchCreateRequest
	// reason is etcd's cancel reason if the watch is denied, and otherwise empty.
	reason string
	// users is the node's auth state when it authorized the watch. user is the user of the caller's token, or nil.
	users *auth.State
	user  *auth.User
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
	// clientv3 creates one watch at a time, so it would otherwise need a read barrier for each watch that it resumes.
	if w.authDisabled != nil && w.authDisabled.Epoch >= w.service.gate.users.KnownAuthEpoch() {
		return w.create(r)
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
	if v.err != nil {
		return v.err
	}
	if v.reason != "" {
		return w.refuse(v.reason)
	}
	w.authDisabled = nil
	if !v.users.Enabled {
		w.authDisabled = v.users
	}
	if v.user != nil {
		keptLoginOf(ctx).user.Store(v.user)
	}
	if err := w.create(v.request); err != nil {
		return err
	}
	// The permit may have passed a later change while this watch was being authorized.
	w.permit.rewind(v.users.Epoch)
	return w.checkPermit(ctx)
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
