package api

import (
	"cmp"
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
)

// proofPause is how long a stream creates watches without asking a leader, after none has confirmed that auth is
// disabled. Otherwise each watch of a client that reconnects during an outage would wait in turn.
const proofPause = 10 * time.Second

// assumption records that a stream has watches for which no leader has confirmed that auth was disabled.
type assumption struct {
	// users is the state under which they were created; nil if there are none.
	users *auth.State
	// since is when the last confirmation failed.
	since time.Time
}

// verdict says whether the caller may have a watch.
type verdict struct {
	request *pb.WatchCreateRequest
	// reason is why not, in etcd's form; empty if it may.
	reason string
	// assumed is set if the watch is allowed only on the assumption that auth is disabled.
	assumed *auth.State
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

// judge finds out whether the caller may have a watch. That takes a leader, and the client's
// watches go on meanwhile. Without one the stream ends when a call's time is over, unless auth is disabled.
func (w *watchStream) judge(ctx context.Context, r *pb.WatchCreateRequest) error {
	if r.GetStartRevision() < 0 {
		return w.refuse(reasonCompacted)
	}
	if err := w.checkAssumption(ctx); err != nil {
		return err
	}
	if w.assumption.users != nil && time.Since(w.assumption.since) < proofPause {
		return w.create(r)
	}
	judged := make(chan verdict, 1)
	w.judged = judged
	w.judging.Go(func() {
		key, end := watched(r)
		v := verdict{request: r}
		v.reason, v.assumed, v.err = w.service.gate.refuseWatch(ctx, key, end)
		judged <- v
	})
	return nil
}

// decide does what the verdict on a watch says.
func (w *watchStream) decide(ctx context.Context, v verdict) error {
	w.judged = nil
	if err := cmp.Or(v.err, w.checkAssumption(ctx)); err != nil {
		return err
	}
	if v.reason != "" {
		return w.refuse(v.reason)
	}
	// A confirmation that auth is disabled also covers the earlier watches.
	w.assumption = assumption{users: v.assumed, since: time.Now()}
	return w.create(v.request)
}

// checkAssumption ends the stream if auth was enabled and some of its watches may have been created after that.
// A node learns of the change no later than it gets the events that follow it. The client resumes its watches, which
// are then authorized.
func (w *watchStream) checkAssumption(ctx context.Context) error {
	if w.assumption.users != nil && !w.service.gate.stillAssumes(ctx, w.assumption.users) {
		return errAuthEnabled
	}
	return nil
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
