package main

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func watchRows() []row {
	watches := dimension{unit: "watches", small: 100}
	return slices.Concat(on(emptyStore,
		row{name: "watch-open", also: alsoJSON, run: watchOpen},
		row{name: "watch-create-cancel", run: watchCreateCancel},
		row{name: "watch-progress", run: watchProgress},
		row{name: "watch-put", also: alsoJSON, run: func(t *trial) { watchedPut(t, 1) }},
	), on(largeCalls,
		row{name: "watch-fan-out", by: watches, run: func(t *trial) { watchedPut(t, t.size) }},
		row{name: "watch-idle", by: watches, run: unwatchedPut},
	), on(manyShards,
		row{name: "shards-watch-create-cancel", by: byShards, run: watchCreateCancel},
		row{name: "shards-watch-put", by: byShards, run: func(t *trial) { watchedPut(t, 100) }},
	))
}

func watchAll() *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{Key: allKeys, RangeEnd: allKeysEnd}
}

// watchStream is a stream of watches. After a failure of the trial, its methods return nil.
type watchStream struct {
	t      *trial
	stream pb.Watch_WatchClient
	close  func()
}

func (t *trial) watchStream() watchStream {
	ctx, cancel := context.WithCancel(t.ctx)
	stream, err := pb.NewWatchClient(t.via).Watch(ctx)
	t.ok(err)
	return watchStream{t, stream, cancel}
}

func (w watchStream) next() *pb.WatchResponse {
	if !w.t.ok(nil) {
		return nil
	}
	resp, err := w.stream.Recv()
	w.t.ok(err)
	return resp
}

func (w watchStream) ask(r *pb.WatchRequest) *pb.WatchResponse {
	if w.t.ok(nil) {
		w.t.ok(w.stream.Send(r))
	}
	return w.next()
}

func (w watchStream) create(r *pb.WatchCreateRequest) int64 {
	resp := w.ask(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}})
	w.t.check(nil, resp.GetCreated() && !resp.GetCanceled())
	return resp.GetWatchId()
}

func watchOpen(t *trial) {
	t.each(func(i int) {
		w := t.watchStream()
		defer w.close()
		w.create(&pb.WatchCreateRequest{Key: t.key(i)})
	})
}

func watchCreateCancel(t *trial) {
	w := t.watchStream()
	defer w.close()
	t.each(func(int) {
		cancel := &pb.WatchCancelRequest{WatchId: w.create(watchAll())}
		t.check(nil, w.ask(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: cancel}}).GetCanceled())
	})
}

func watchProgress(t *trial) {
	w := t.watchStream()
	defer w.close()
	w.create(watchAll())
	revision := t.put(t.key(t.fresh(1)), nil)
	w.next()
	t.each(func(int) {
		resp := w.ask(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
		t.check(nil, resp.GetHeader().GetRevision() >= revision)
	})
}

// watchedPut times a put and its events for some watches on all keys, which share a stream.
func watchedPut(t *trial, watches int) {
	w := t.watchStream()
	defer w.close()
	for range watches {
		w.create(watchAll())
	}
	first := t.fresh(t.calls + 1)
	put := func(i int) {
		revision := t.put([]byte(t.nameIn(t.pick(first+i, buckets), first+i)), t.value(first+i, 0))
		for range watches {
			events := w.next().GetEvents()
			t.check(nil, len(events) == 1 && events[0].GetKv().GetModRevision() == revision)
		}
	}
	put(t.calls) // all watches have started
	t.each(put)
}

// unwatchedPut times a put beside watches on other ranges.
func unwatchedPut(t *trial) {
	w := t.watchStream()
	defer w.close()
	first := t.fresh(t.size)
	for i := range t.size {
		w.create(&pb.WatchCreateRequest{Key: t.key(first + i), RangeEnd: after(t.key(first + i))})
	}
	putNew(t)
}

func watchCatchUp(t *trial) {
	t.filled()
	t.each(func(int) {
		w := t.watchStream()
		defer w.close()
		r := watchAll()
		r.StartRevision = 1
		w.create(r)
		events := 0
		for events < t.size && t.ok(nil) {
			resp := w.next()
			t.check(nil, !resp.GetCanceled())
			events += len(resp.GetEvents())
		}
		t.check(nil, events == t.size)
	})
}
