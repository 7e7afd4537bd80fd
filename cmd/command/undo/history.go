package undo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/internal/format/valuelimit"
)

// history replays deletions. It reuses its stream, because a client with a password logs in for each new one.
type history struct {
	store  *Store
	stream pb.Watch_WatchClient
	cancel context.CancelFunc
}

func (h *history) close() {
	if h.cancel != nil {
		h.cancel()
	}
	h.stream, h.cancel = nil, nil
}

// deletions visits the deletions that r selects, up to a revision. If some are compacted, it returns the compaction revision.
// A previous value may be cut off after the part that leased examines.
func (h *history) deletions(ctx context.Context, r *pb.WatchCreateRequest, until int64, visit func(*mvccpb.Event)) (compacted int64, err error) {
	if r.StartRevision > until {
		return 0, nil
	}
	reused := h.stream != nil
	streamCtx := ctx
	if !reused {
		streamCtx, h.cancel = context.WithCancel(valuelimit.Ask(clientv3.WithRequireLeader(ctx), len(queue.ValuePrefix)))
	}
	silence := h.store.supervise(ctx, r.Key, r.RangeEnd, h.cancel)
	if !reused {
		h.stream, err = h.store.watches.Watch(streamCtx, anySize)
	}
	if err == nil {
		r.Filters, r.Fragment = []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}, true
		compacted, err = h.replay(ctx, r, until, func(e *mvccpb.Event) {
			silence.heard.Store(true)
			visit(e)
		})
	}
	if failed := silence.stop(); failed != nil {
		h.close()
		return 0, failed
	}
	if err != nil || compacted != 0 {
		h.close()
	}
	if errors.Is(err, io.EOF) || err != nil && reused { // the stream's auth token may have expired
		err = fmt.Errorf("%w: %w", hedge.ErrRetry, err)
	}
	return compacted, err
}

func (h *history) replay(ctx context.Context, r *pb.WatchCreateRequest, until int64, visit func(*mvccpb.Event)) (compacted int64, err error) {
	if err := h.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}); err != nil {
		return 0, err
	}
	var resp *pb.WatchResponse
	for !resp.GetCreated() { // skips the last responses to the previous watch
		if resp, err = h.stream.Recv(); err != nil {
			return 0, err
		}
	}
	id := resp.WatchId
	stop := h.requestProgress(ctx)
	defer stop()
	for done := false; !done; {
		if resp.Canceled && resp.WatchId == id {
			if resp.CompactRevision != 0 {
				return resp.CompactRevision, nil
			}
			return 0, fmt.Errorf("read the history: %s", resp.CancelReason)
		}
		if resp, err = h.stream.Recv(); err != nil {
			return 0, err
		}
		done = !resp.Canceled && len(resp.Events) == 0 && resp.Header.GetRevision() >= until
		for _, e := range resp.Events {
			done = e.Kv.ModRevision > until
			if !done {
				visit(e)
			}
		}
	}
	stop()
	return 0, h.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
}

// requestProgress sends progress requests until stop is called. The server ignores them while a watch catches up.
func (h *history) requestProgress(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
		backoff := timing.Backoff{First: time.Millisecond, Max: 100 * time.Millisecond}
		for h.stream.Send(request) == nil {
			if !timing.Sleep(ctx, backoff.Next()) {
				return
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// Deletion summarizes the keys without a lease that one revision deleted.
type Deletion struct {
	Revision int64
	Keys     int
	First    []byte
}

// Find returns the last deletions under a prefix, at most limit, oldest first. total also counts the earlier ones.
// oldest is the lowest revision that can be read.
func (s *Store) Find(ctx context.Context, prefix []byte, limit int) (found []Deletion, total int, oldest int64, err error) {
	now, err := s.now(ctx, prefix)
	if err != nil {
		return nil, 0, 0, err
	}
	h := history{store: s}
	defer h.close()
	read := 0
	count := func(e *mvccpb.Event) {
		read++
		if read%progressStep == 0 {
			s.progress(fmt.Sprintf("reading the history: %d deleted keys up to revision %d of %d", read, e.Kv.ModRevision, now.Revision))
		}
		if e.PrevKv == nil || leased(e.PrevKv) || e.PrevKv.CreateRevision == e.Kv.ModRevision { // a force-release puts and deletes its reason at once
			return
		}
		if n := len(found); n == 0 || found[n-1].Revision != e.Kv.ModRevision {
			total++
			found = append(found[max(0, n+1-limit):], Deletion{Revision: e.Kv.ModRevision, First: e.Kv.Key})
		}
		found[len(found)-1].Keys++
	}
	key, end := span(prefix)
	for compacted := int64(1); compacted != 0 && err == nil; {
		oldest = compacted
		err = s.retry(ctx, func() (err error) {
			found, total, read = nil, 0, 0
			s.progress(fmt.Sprintf("reading the history from revision %d to %d", oldest, now.Revision))
			compacted, err = h.deletions(ctx, &pb.WatchCreateRequest{Key: key, RangeEnd: end, StartRevision: oldest + 1, PrevKv: true}, now.Revision, count)
			return err
		})
	}
	return found, total, oldest, err
}
