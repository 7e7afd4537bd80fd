package feed

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/provider"
)

// Conn sends a query to one provider, once. It fails if the provider knows no leader: its replica may have been
// partitioned or removed, and would then stay silent for ever.
type Conn func(ctx context.Context, q *provider.Query) (*provider.Answer, error)

// Config describes the shard that a Feed watches.
type Config struct {
	// Connect waits for a provider.
	Connect func(ctx context.Context) (Conn, error)
	// Go runs the feed's goroutine, unless the node is stopping.
	Go func(func(context.Context)) error
	// Heartbeat is the longest time that a source waits before it sends a frame.
	Heartbeat time.Duration
}

const (
	// reconnectPause is the time between the failure of a feed and the next attempt.
	reconnectPause = 5 * time.Millisecond
	// maxPatience bounds, in heartbeats, how long a call may take. The limit starts at two and doubles with
	// each timeout in a row, because a large frame looks like a stalled provider.
	maxPatience = 64
)

// Feed is the gateway's end. Its goroutines run only while it has watchers. It is safe for concurrent use.
type Feed struct {
	c Config
	// work has room for one signal that there is a change to send.
	work chan struct{}

	// mu protects the fields below, and those of all groups and watchers.
	mu      sync.Mutex
	running bool
	// open are the watchers that were sent to the present source, by the IDs that it knows. unsent are those
	// that have yet to be, and closed the IDs that it has yet to close.
	open        map[int64]*watcher
	unsent      map[*watcher]struct{}
	closed      []int64
	lastWatcher int64
	// want is the highest revision that a group has waited for, and wantSent what the source knows of that.
	want, wantSent int64
	// last has the progress of the present source's latest frame.
	last *provider.Frame
	// awaiting are the groups to wake when the progress reaches a revision.
	awaiting map[*Group]int64
	// queued counts the paced groups that have queued each event.
	queued map[*mvccpb.Event]int
}

// New returns a feed without watchers.
func New(c Config) *Feed {
	return &Feed{
		c: c, work: make(chan struct{}, 1), queued: make(map[*mvccpb.Event]int),
		open: make(map[int64]*watcher), unsent: make(map[*watcher]struct{}), awaiting: make(map[*Group]int64),
	}
}

// Want asks for the progress of all watchers to reach an issued revision.
func (f *Feed) Want(rev int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wantLocked(rev)
}

func (f *Feed) wantLocked(rev int64) {
	if rev > f.want {
		f.want = rev
		f.signal()
	}
}

func (f *Feed) signal() {
	select {
	case f.work <- struct{}{}:
	default:
	}
}

// openLocked has the source open a watcher at its cursor.
func (f *Feed) openLocked(w *watcher) {
	f.unsent[w] = struct{}{}
	f.signal()
	if !f.running {
		f.running = f.c.Go(f.run) == nil
	}
}

// closeLocked has the source close a watcher. Events that are in flight for it are discarded.
func (f *Feed) closeLocked(w *watcher) {
	delete(f.unsent, w)
	if w.feedID != 0 {
		w.advance(w.progress())
		delete(f.open, w.feedID)
		f.closed, w.feedID = append(f.closed, w.feedID), 0
		f.signal()
	}
}

// run opens one source after another, until there are no watchers.
func (f *Feed) run(ctx context.Context) {
	patience := 2
	for {
		pause := f.c.Heartbeat
		if conn, err := f.c.Connect(ctx); err == nil {
			pause = reconnectPause
			s := session{f: f, conn: conn, patience: patience}
			patience = 2
			if errors.Is(s.run(ctx), errTimeout) {
				patience = min(2*s.patience, maxPatience)
			}
		}
		if !f.reset(ctx) {
			return
		}
		timing.Sleep(ctx, pause)
	}
}

// reset forgets the source, and reports whether another is needed.
func (f *Feed) reset(ctx context.Context) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, w := range f.open {
		f.closeLocked(w)
		f.unsent[w] = struct{}{}
	}
	f.closed, f.last, f.wantSent = nil, nil, 0
	f.running = len(f.unsent) > 0 && ctx.Err() == nil
	return f.running
}

// nextChange returns what the source has yet to be told, and whether that is anything.
func (f *Feed) nextChange() (c *provider.FeedChange, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := min(len(f.closed), maxFrameBytes/eventOverhead)
	c = &provider.FeedChange{Close: f.closed[:n:n], Want: f.want}
	size := 0
	for w := range f.unsent {
		if size >= maxFrameBytes {
			break
		}
		delete(f.unsent, w)
		f.lastWatcher++
		w.feedID, f.open[f.lastWatcher] = f.lastWatcher, w
		o := &w.options
		c.Open = append(c.Open, &provider.Watcher{
			Id: w.feedID, Key: o.Key, RangeEnd: o.End, From: w.next, Compacted: o.Compacted,
			PrevKv: o.PrevKV, NoPut: o.NoPut, NoDelete: o.NoDelete, Places: o.SubRevisions,
			PrevValueLimit: int64(o.PrevValueLimit), SkipUnchanged: o.SkipUnchanged,
		})
		size += len(o.Key) + len(o.End) + eventOverhead
	}
	ok = size > 0 || n > 0 || f.want > f.wantSent
	f.closed, f.wantSent = f.closed[n:], f.want
	return c, ok
}

var errBadFrame = errors.New("malformed frame")

// decode returns the batches of a frame.
func decode(frame *provider.Frame) ([]mvcc.WatchBatch, error) {
	events := make([]*mvccpb.Event, len(frame.GetEvents()))
	for i, encoded := range frame.GetEvents() {
		events[i] = new(mvccpb.Event)
		if err := proto.Unmarshal(encoded, events[i]); err != nil {
			return nil, fmt.Errorf("%w: %w", errBadFrame, err)
		}
	}
	batches := make([]mvcc.WatchBatch, len(frame.GetBatches()))
	for i, b := range frame.GetBatches() {
		batches[i] = mvcc.WatchBatch{ID: b.GetWatcher(), SubRevisions: b.GetPlaces(), Rev: b.GetRevision(), CompactRev: b.GetCompactRevision()}
		for _, index := range b.GetEvents() {
			if int(index) >= len(events) {
				return nil, errBadFrame
			}
			batches[i].Events = append(batches[i].Events, events[index])
		}
	}
	return batches, nil
}

// receive hands a frame to the watchers, and reports whether there are any.
func (f *Feed) receive(frame *provider.Frame) (watched bool, err error) {
	batches, err := decode(frame)
	if err != nil {
		return false, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, b := range batches {
		if w := f.open[b.ID]; w != nil {
			w.receive(b)
		}
	}
	if frame.GetLastWatcher() > 0 {
		frame.Events, frame.Batches = nil, nil
		f.last = frame
	}
	for g, rev := range f.awaiting {
		if rev <= frame.GetProgress() {
			delete(f.awaiting, g)
			g.notify()
		}
	}
	return len(f.open)+len(f.unsent) > 0, nil
}

var (
	errTimeout = errors.New("the provider did not respond in time")
	errUnused  = errors.New("the feed has no watchers")
)

// session is the life of one source.
type session struct {
	f    *Feed
	conn Conn
	// patience is how long a call may take, in heartbeats.
	patience int
}

func (s *session) call(ctx context.Context, q *provider.Query) (*provider.Answer, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Duration(s.patience)*s.f.c.Heartbeat, errTimeout)
	defer cancel()
	return s.conn(ctx, q)
}

func (s *session) change(ctx context.Context, c *provider.FeedChange) (*provider.Answer, error) {
	return s.call(ctx, &provider.Query{Query: &provider.Query_FeedChange{FeedChange: c}})
}

// run opens a source and uses it until a call fails, or it has been unused for a heartbeat.
func (s *session) run(ctx context.Context) error {
	first, _ := s.f.nextChange()
	opened, err := s.change(ctx, first)
	if err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.sendChanges(ctx, opened.GetSession()) })
	g.Go(func() error { return s.pollFrames(ctx, opened.GetSession()) })
	return g.Wait()
}

func (s *session) sendChanges(ctx context.Context, id uint64) error {
	for {
		if c, ok := s.f.nextChange(); ok {
			c.Feed = id
			if _, err := s.change(ctx, c); err != nil {
				return err
			}
			continue
		}
		select {
		case <-s.f.work:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (s *session) pollFrames(ctx context.Context, id uint64) error {
	for used := time.Now(); time.Since(used) <= s.f.c.Heartbeat; {
		answer, err := s.call(ctx, &provider.Query{Query: &provider.Query_FeedPoll{FeedPoll: id}})
		if err != nil {
			return err
		}
		watched, err := s.f.receive(answer.GetFrame())
		if err != nil {
			return err
		}
		if watched {
			used = time.Now()
		}
	}
	return errUnused
}
