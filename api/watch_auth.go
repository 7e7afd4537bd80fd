package api

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/keyspace"
)

// watchAuth is the result of authorizing a watch.
type watchAuth struct {
	request *pb.WatchCreateRequest
	access  keyspace.WatchAccess
	err     error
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
	if w.authDisabled != nil && w.service.keyspace.Gate.IsCurrent(w.authDisabled) {
		return w.create(r)
	}
	authorized := make(chan watchAuth, 1)
	w.authorized = authorized
	w.authorizing.Go(func() {
		key, end := watched(r)
		access, err := w.service.keyspace.Gate.AuthorizeWatch(ctx, key, end)
		authorized <- watchAuth{r, access, err}
	})
	return nil
}

// finishCreate creates or rejects a watch after its authorization.
func (w *watchStream) finishCreate(ctx context.Context, v watchAuth) error {
	w.authorized = nil
	if keyspace.Denied(v.err) {
		return w.refuse(apierr.Status(v.err).Error())
	}
	if v.err != nil {
		return v.err // the permissions could not be checked, so the client must try another node
	}
	w.authDisabled = nil
	if !v.access.Users.Enabled {
		w.authDisabled = v.access.Users
	}
	v.access.KeepLogin(ctx)
	if err := w.create(v.request); err != nil {
		return err
	}
	// The access check may have passed a later change while this watch was being authorized.
	w.access.Rewind(v.access.Users.Epoch)
	return w.checkAccess(ctx)
}

// refuse sends the response that rejects a create request.
func (w *watchStream) refuse(reason string) error {
	return w.stream.Send(&pb.WatchResponse{
		Header:       w.service.headers.Current(),
		WatchId:      noWatch,
		Created:      true,
		Canceled:     true,
		CancelReason: reason,
	})
}
