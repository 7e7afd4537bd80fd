package feed

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/provider"
)

const (
	// maxFrameBytes bounds a frame, apart from its last batch: a revision is never split.
	maxFrameBytes = 1 << 20
	// eventOverhead is what an event or a batch counts for beside its keys and values. It bounds their number.
	eventOverhead = 128
	// referenceBytes is the cost of a batch's reference to a shared event.
	referenceBytes = 8
)

func eventBytes(e *mvccpb.Event) int {
	return len(e.GetKv().GetKey()) + len(e.GetKv().GetValue()) + len(e.GetPrevKv().GetValue()) + eventOverhead
}

// Source is the provider's end of a feed. It is safe for concurrent use.
type Source struct {
	// resolve has the shard's leader close a revision.
	resolve func(rev int64)
	// wake has room for one signal that Next may have a frame.
	wake chan struct{}
	// stream paces the watchers, so that a frame never waits for a long read of history.
	stream *delivery.Stream

	// mu protects the fields below, and keeps a frame's progress consistent with its watchers.
	mu sync.Mutex
	// group has the watchers. resolved has none, and wakes the source when the store resolves a revision.
	group, resolved *mvcc.Group
	lastWatcher     int64
	want            int64
	sent            frontier
}

// frontier summarizes the progress in a frame.
type frontier struct {
	lastWatcher, progress, lowest int64
	behind                        int
}

// NewSource returns a source without watchers. resolve must not block.
func NewSource(store *mvcc.Store, node *delivery.Node, cache *mvcc.HistoryCache, resolve func(rev int64)) *Source {
	s := &Source{resolve: resolve, wake: make(chan struct{}, 1), stream: node.NewFeed()}
	s.group, s.resolved = store.NewNotifyingGroup(s.signal), store.NewNotifyingGroup(s.signal)
	s.group.Pace(s.stream, cache)
	return s
}

func (s *Source) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Close ends all watchers.
func (s *Source) Close() {
	s.group.Close()
	s.resolved.Close()
	s.stream.Close()
}

// Change opens and closes watchers.
func (s *Source) Change(c *provider.FeedChange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range c.GetOpen() {
		if w.GetId() <= s.lastWatcher {
			continue // a duplicate
		}
		s.lastWatcher = w.GetId()
		s.group.Add(w.GetId(), mvcc.WatchOptions{
			Key: w.GetKey(), End: w.GetRangeEnd(), Resume: max(w.GetFrom(), 1), Compacted: w.GetCompacted(),
			PrevKV: w.GetPrevKv(), NoPut: w.GetNoPut(), NoDelete: w.GetNoDelete(), SubRevisions: w.GetPlaces(),
			PrevValueLimit: int(w.GetPrevValueLimit()), SkipUnchanged: w.GetSkipUnchanged(),
		})
	}
	for _, id := range c.GetClose() {
		s.group.Remove(id)
	}
	s.want = max(s.want, c.GetWant())
	s.signal()
}

// Next returns a frame when there are events or wanted progress, and at the latest after heartbeat.
func (s *Source) Next(ctx context.Context, heartbeat time.Duration) (*provider.Frame, error) {
	timer := time.NewTimer(heartbeat)
	defer timer.Stop()
	for due := false; ; {
		if frame, err := s.frame(due); frame != nil || err != nil {
			return frame, err
		}
		select {
		case <-s.wake:
		case <-timer.C:
			due = true
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// frame returns the next frame. It returns nil if none is due, and then the source is woken when one may be.
func (s *Source) frame(due bool) (*provider.Frame, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.stream.Settle()
	frame, err := s.eventsLocked()
	if err != nil {
		return nil, err
	}
	wanted := s.sent.lowest < s.want || s.want > 0 && s.sent.lastWatcher < s.lastWatcher
	if !wanted && !due && len(frame.GetBatches()) == 0 {
		return nil, nil
	}
	if wanted {
		s.group.Held() // for the wake-up when key locks change
	}
	now := s.sent
	if progress, behind, ok := s.group.Frontier(); ok {
		frame.LastWatcher, frame.Progress, frame.Behind = s.lastWatcher, progress, behind
		now = frontier{s.lastWatcher, progress, progress, len(behind)}
		for _, at := range behind {
			now.lowest = min(now.lowest, at)
		}
	}
	if now.progress < s.want {
		s.resolve(s.want)
		if s.resolved.Await(now.progress + 1) {
			s.signal()
		}
	}
	if !due && len(frame.GetBatches()) == 0 && now == s.sent {
		return nil, nil
	}
	s.sent = now
	return frame, nil
}

// eventsLocked returns a frame with the watchers' next batches.
func (s *Source) eventsLocked() (*provider.Frame, error) {
	frame, indexes := new(provider.Frame), make(map[*mvccpb.Event]uint32)
	for size := 0; size < maxFrameBytes; {
		b, ok, err := s.group.Poll()
		if err != nil || !ok {
			return frame, err
		}
		if b.CompactRev != 0 {
			s.group.Remove(b.ID)
		}
		batch := &provider.Batch{Watcher: b.ID, Places: b.SubRevisions, Revision: b.Rev, CompactRevision: b.CompactRev}
		for _, e := range b.Events {
			index, shared := indexes[e]
			if !shared {
				encoded, err := proto.Marshal(e)
				if err != nil {
					return nil, fmt.Errorf("encode event: %w", err)
				}
				index = uint32(len(frame.GetEvents()))
				indexes[e], frame.Events, size = index, append(frame.Events, encoded), size+eventBytes(e)
			}
			batch.Events = append(batch.Events, index)
		}
		frame.Batches, size = append(frame.Batches, batch), size+eventOverhead+referenceBytes*len(b.Events)
	}
	return frame, nil
}
