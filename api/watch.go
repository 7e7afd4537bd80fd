package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/base/invariant"
	"github.com/latchkey-db/latchkey/internal/format/valuelimit"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// noWatch is the watch ID in the responses to rejected creates and to progress requests.
	noWatch = -1
	// pickID is the id in a create request that leaves the choice to the server.
	pickID = 0
)

// watchService is etcd's Watch service.
type watchService struct {
	pb.UnsafeWatchServer

	keyspace *keyspace.Keyspace
	headers  keyspace.Headers
	streams  *streams
	metrics  *watchMetrics
	delivery *delivery.Node
	// maxBytes is the size at which a response is split, if its watch allows fragments.
	maxBytes int
	// interval is the time between the progress notifications of an idle watch.
	interval time.Duration
}

var _ pb.WatchServer = (*watchService)(nil)

// Watch serves one client stream with any number of watches.
func (s *watchService) Watch(stream pb.Watch_WatchServer) error {
	w := &watchStream{
		service: s,
		stream:  stream,
		group:   s.keyspace.NewWatchGroup(),
		watches: make(map[int64]*watch),
	}
	defer w.group.Close()
	w.access = s.keyspace.Gate.NewAccessCheck(w.findForbidden)
	defer w.access.Close()
	w.group.Pace(stream.Context())
	s.metrics.streams.Inc()
	defer func() {
		s.metrics.streams.Dec()
		s.metrics.watchers.Sub(float64(len(w.watches)))
		for _, state := range w.watches {
			state.grant.Release()
		}
	}()
	w.in = s.streams.receive(stream.Recv)
	defer w.in.close()
	defer w.stopTicker()
	ctx, cancel := context.WithCancel(keyspace.KeepLogin(stream.Context()))
	defer w.authorizing.Wait()
	defer cancel()
	err := w.run(ctx)
	if errors.Is(err, context.Canceled) {
		return apierr.ErrWatchCanceled
	}
	return err
}

// watch is a stream's state for one watch.
type watch struct {
	// grant is the watch's reservation in the watcher budget.
	grant budget.Grant
	// key and end are the range as the client wrote it.
	key, end []byte
	fragment bool
	// notify is set if the client has requested progress notifications.
	notify bool
	// sentEvents is set when events were sent since the last tick.
	sentEvents bool
	// due is set while a progress notification is pending.
	due bool
	// ended is set if a compaction has ended the watch. Until the client cancels it, its ID stays in use and the stream's
	// progress requests get no response.
	ended bool
}

// watchStream is one client stream. Only its handler's goroutine uses it.
type watchStream struct {
	service *watchService
	stream  pb.Watch_WatchServer
	group   router.Watchers
	in      *inbox[pb.WatchRequest]

	// authorized delivers the result of a create request's permission check, and is nil if no check is running. During a
	// check, further requests wait but events are still sent. authorizing counts the stream's background auth goroutines.
	authorized  chan watchAuth
	authorizing sync.WaitGroup
	// authDisabled is the auth state of the last authorization if that found auth disabled, and otherwise nil.
	authDisabled *auth.State
	// access checks all watches after an auth change. forbidden has the errors of those that it has yet to cancel.
	access    *keyspace.AccessCheck
	forbidden map[int64]error

	watches map[int64]*watch
	// nextID is the next candidate for a server-assigned watch ID.
	nextID int64
	// progressRequests counts the progress requests that wait until all pending events have been sent.
	progressRequests int
	// ticker is nil until a watch requests progress notifications.
	ticker *time.Ticker
	// tickDue is set by a tick, until sendProgress has marked the idle watches as due.
	tickDue bool
	// due is set while any watch may have a pending progress notification.
	due bool
}

// run sends events and handles requests until the stream or its context ends. It takes at most one request between two
// batches of events, so that neither starves the other.
func (w *watchStream) run(ctx context.Context) error {
	for {
		more, err := w.sendBatch(ctx)
		if err != nil {
			return err
		}
		if !more {
			more, err = w.sendProgress(ctx)
			if err != nil {
				return err
			}
		}
		if err := w.await(ctx, !more); err != nil {
			return err
		}
	}
}

// await handles at most one request, authorization result or tick. If block is set, it waits for one of these or for events.
func (w *watchStream) await(ctx context.Context, block bool) error {
	var tick <-chan time.Time
	if w.ticker != nil {
		tick = w.ticker.C
	}
	requests := w.in.requests
	if w.authorized != nil {
		requests = nil
	}
	if !block {
		select {
		case r := <-requests:
			return w.serve(ctx, r)
		case v := <-w.authorized:
			return w.finishCreate(ctx, v)
		case err := <-w.in.ended:
			return endOfInput(err)
		case <-tick:
			w.tickDue = true
		case <-ctx.Done():
			return apierr.EndOf(ctx)
		default:
		}
		return nil
	}
	select {
	case r := <-requests:
		return w.serve(ctx, r)
	case v := <-w.authorized:
		return w.finishCreate(ctx, v)
	case err := <-w.in.ended:
		return endOfInput(err)
	case <-tick:
		w.tickDue = true
	case <-w.access.Changed():
		return w.checkAccess(ctx)
	case <-w.group.Ready():
	case <-ctx.Done():
		return apierr.EndOf(ctx)
	}
	return nil
}

// endOfInput converts a receive error to the stream's error. After a half-close it is nil, and the client still gets events.
func endOfInput(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return apierr.Status(err)
}

// serve handles one request.
func (w *watchStream) serve(ctx context.Context, r *pb.WatchRequest) error {
	switch u := r.GetRequestUnion().(type) {
	case *pb.WatchRequest_CreateRequest:
		return w.authorize(ctx, u.CreateRequest)
	case *pb.WatchRequest_CancelRequest:
		return w.cancel(u.CancelRequest.GetWatchId(), "")
	case *pb.WatchRequest_ProgressRequest:
		// A stream without watches ignores progress requests.
		if len(w.watches) > 0 {
			w.progressRequests++
		}
	}
	return nil
}

// create starts an authorized watch and sends the create response. That precedes the watch's events, because only this
// goroutine polls.
func (w *watchStream) create(r *pb.WatchCreateRequest) error {
	key, end := watched(r)
	id, reason := w.admit(r, key, end)
	if reason != "" {
		return w.refuse(reason)
	}
	grant, err := w.service.delivery.AddWatcher(w.stream.Context(), len(key)+len(end))
	if err != nil {
		// An ended stream must not look like a refusal, which clients do not retry.
		if ctx := w.stream.Context(); ctx.Err() != nil {
			return apierr.EndOf(ctx)
		}
		return w.refuse(apierr.ReasonTooMany)
	}
	o := mvcc.WatchOptions{Key: key, End: end, Start: r.GetStartRevision(), PrevKV: r.GetPrevKv()}
	if o.PrevKV {
		o.PrevValueLimit = valuelimit.Asked(w.stream.Context())
	}
	for _, f := range r.GetFilters() {
		switch f {
		case pb.WatchCreateRequest_NOPUT:
			o.NoPut = true
		case pb.WatchCreateRequest_NODELETE:
			o.NoDelete = true
		}
	}
	rev := w.group.Add(id, o)
	w.service.metrics.watchers.Inc()
	w.watches[id] = &watch{grant: grant, key: key, end: end, fragment: r.GetFragment(), notify: r.GetProgressNotify()}
	if r.GetProgressNotify() {
		w.startTicker()
	}
	return w.stream.Send(&pb.WatchResponse{Header: w.service.headers.Of(rev), WatchId: id, Created: true})
}

// admit returns the id that a watch gets, or the reason for which it is refused.
func (w *watchStream) admit(r *pb.WatchCreateRequest, key, end []byte) (id int64, reason string) {
	fromKey := len(end) == 1 && end[0] == 0
	if len(end) != 0 && !fromKey && bytes.Compare(key, end) >= 0 {
		return noWatch, apierr.ReasonEmptyRange
	}
	id = r.GetWatchId()
	if id == pickID {
		for w.watches[w.nextID] != nil {
			w.nextID++
		}
		id = w.nextID
		w.nextID++
		return id, ""
	}
	if w.watches[id] != nil {
		return noWatch, apierr.ReasonDuplicateID
	}
	return id, ""
}

// cancel ends a watch and sends the response. It ignores an unknown ID. reason is empty if the client has asked.
func (w *watchStream) cancel(id int64, reason string) error {
	if w.watches[id] == nil {
		return nil
	}
	w.group.Remove(id)
	w.watches[id].grant.Release()
	delete(w.watches, id)
	w.service.metrics.watchers.Dec()
	return w.stream.Send(&pb.WatchResponse{Header: w.service.headers.Current(), WatchId: id, Canceled: true, CancelReason: reason})
}

// sendBatch sends the next batch of events of any watch; it reports whether there
// was one.
func (w *watchStream) sendBatch(ctx context.Context) (bool, error) {
	b, ok, err := w.group.Poll()
	if err != nil {
		return false, apierr.Status(err)
	}
	if !ok {
		return false, nil
	}
	if w.watches[b.ID] == nil {
		invariant.Violated("batch of watch %d, which the stream does not have", b.ID)
	}
	if err := w.checkAccess(ctx); err != nil {
		return false, err
	}
	state := w.watches[b.ID]
	if state == nil {
		return true, nil // the check has canceled the watch
	}
	resp := &pb.WatchResponse{
		Header:          w.service.headers.Of(b.Rev),
		WatchId:         b.ID,
		Events:          b.Events,
		CompactRevision: b.CompactRev,
		Canceled:        b.CompactRev != 0,
	}
	if b.CompactRev != 0 {
		// The header has no revision, so that the client cannot mistake it for progress.
		resp.Header.Revision = 0
		state.ended = true
	}
	if len(b.Events) > 0 {
		state.sentEvents = true
		w.service.metrics.events.Add(float64(len(b.Events)))
	}
	if state.fragment {
		return true, sendFragments(resp, w.service.maxBytes, w.stream.Send)
	}
	return true, w.stream.Send(resp)
}

// sendProgress sends pending progress responses and notifications. It must be called after all events have been
// sent. If it finds new events, it returns true, and the caller must send them and call it again. If a watch
// lags or starts at a future revision, progress requests get no response; clients retry.
func (w *watchStream) sendProgress(ctx context.Context) (more bool, err error) {
	if w.progressRequests > 0 {
		if more, err := w.sendRequestedProgress(ctx); more || err != nil {
			return more, err
		}
	}
	if w.tickDue {
		w.tickDue = false
		for _, state := range w.watches {
			state.due = state.notify && !state.ended && !state.sentEvents
			state.sentEvents = false
		}
		w.due = true
	}
	if w.due {
		return false, w.notify(ctx)
	}
	return false, nil
}

// sendRequestedProgress responds to the client's progress requests. They stay pending while a shard is behind.
func (w *watchStream) sendRequestedProgress(ctx context.Context) (more bool, err error) {
	rev, ok, later := w.group.Progress()
	if !ok {
		if more, err := w.sendBatch(ctx); more || err != nil || later {
			return more, err
		}
		// Check again: polling can advance a watcher without an event, as after a transaction unlocks an unrelated key.
		rev, ok, later = w.group.Progress()
		if later {
			return false, nil
		}
	}
	for ; ok && w.progressRequests > 0; w.progressRequests-- {
		if err := w.sendProgressAt(ctx, rev, noWatch); err != nil {
			return false, err
		}
	}
	w.progressRequests = 0
	return false, nil
}

// notify sends the pending progress notifications. A notification stays pending until its watch's progress revision is known.
func (w *watchStream) notify(ctx context.Context) error {
	w.due = false
	for id, state := range w.watches {
		if !state.due {
			continue
		}
		rev, ok, later := w.group.ProgressOf(id)
		state.due = later && !state.ended && !state.sentEvents
		w.due = w.due || state.due
		if !ok {
			continue
		}
		if err := w.sendProgressAt(ctx, rev, id); err != nil {
			return err
		}
	}
	return nil
}

// sendProgressAt sends the progress of a watch, or of the stream for noWatch.
func (w *watchStream) sendProgressAt(ctx context.Context, rev, id int64) error {
	if err := w.checkAccess(ctx); err != nil {
		return err
	}
	if id != noWatch && w.watches[id] == nil {
		return nil // the check has canceled the watch
	}
	return w.stream.Send(&pb.WatchResponse{Header: w.service.headers.Of(rev), WatchId: id})
}

// startTicker starts the ticker for progress notifications. The interval has jitter, so that clients that connected
// together do not stay synchronized.
func (w *watchStream) startTicker() {
	if w.ticker != nil {
		return
	}
	interval := w.service.interval
	w.ticker = time.NewTicker(interval + rand.N(interval/10))
}

func (w *watchStream) stopTicker() {
	if w.ticker != nil {
		w.ticker.Stop()
	}
}
