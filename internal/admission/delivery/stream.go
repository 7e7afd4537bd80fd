package delivery

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/lifetime"
)

const (
	// SmallBytes is the size up to which a stream can always queue events, read them from history and send them. A
	// backlog of small events may be merged into a larger message, which can wait for the budget.
	SmallBytes = 16 << 10
	// copies is how often a message is in memory while it is sent: decoded and encoded.
	copies = 2
)

// Conn is the connection of a client stream.
type Conn interface {
	// Written returns the number of bytes written so far.
	Written() int64
	// Encoding reports whether the server is still encoding the stream's message, so the client has nothing to read.
	Encoding() bool
	// Drop closes the connection because its client does not read.
	Drop()
}

// Stream is the account of one client stream or feed. It implements mvcc.Pacer. One goroutine calls Retain, Settle,
// Send and Close; the other methods are safe for concurrent use.
type Stream struct {
	node *Node
	// life runs the steps. Its context identifies the client.
	life *lifetime.Lifetime
	conn Conn
	// feed is set if the stream serves all clients of another node.
	feed bool
	// siblings counts the streams of the same client.
	siblings *atomic.Int64
	// queued is the size of the queued events, whether or not other watchers share them. polled is the memory of
	// those that have left the queues since the last Settle.
	queued, polled atomic.Int64
	// sends counts the starts and ends of sends, so it is odd during one. charged is set while that one has a grant.
	sends   atomic.Int64
	charged atomic.Bool
	stall   stall
	// taken is set between Taken and the next Settle, which then signals settled.
	taken   atomic.Bool
	settled chan struct{}
	// recheck has room for one signal from Recheck.
	recheck chan struct{}
	// retained is the number of watchers that Retain has acquired, in grants.
	retained int64
	grants   []budget.Grant
	// turn and large are the running step's grants of the budgets history and large. isLarge is set while it has the second.
	// Only the goroutine of the steps uses them.
	turn, large budget.Grant
	isLarge     bool

	// mu protects the fields below.
	mu sync.Mutex
	// steps wait to run, in order. running is set while a goroutine runs them.
	steps   []func(small bool) (int, bool)
	running bool
	// reserved is set while the stream holds a grant for batches from history.
	reserved bool
	// interrupt, unless nil, ends Send's wait for the budget.
	interrupt context.CancelFunc
}

// NewStream returns a stream for the client of ctx. conn may be nil.
func (n *Node) NewStream(ctx context.Context, conn Conn) *Stream {
	s := &Stream{node: n, life: lifetime.New(ctx), conn: conn, settled: make(chan struct{}, 1), recheck: make(chan struct{}, 1)}
	n.add(s)
	return s
}

// NewFeed returns a stream for the feed of another node. It may use all room in the queues, and its one step at a
// time takes nothing from the events budget.
func (n *Node) NewFeed() *Stream {
	s := n.NewStream(context.Background(), nil)
	s.feed = true
	return s
}

type streamKey struct{}

// With returns a context whose watchers are charged to s.
func With(ctx context.Context, s *Stream) context.Context {
	return context.WithValue(ctx, streamKey{}, s)
}

// From returns the stream of ctx, or nil.
func From(ctx context.Context) *Stream {
	s, _ := ctx.Value(streamKey{}).(*Stream)
	return s
}

// Close drops the waiting steps and waits for a running one. The stream's watchers must have been closed.
func (s *Stream) Close() {
	s.life.Stop()
	s.Settle()
	for i := range s.grants {
		s.grants[i].Release()
	}
	s.node.remove(s)
}

// Retain counts the peak size of the stream's own state against the budget for watchers, until Close. It fails at once
// if there is no room. s may be nil.
func (s *Stream) Retain(bytes int64) error {
	if s == nil || bytes < s.retained*watcherBytes {
		return nil
	}
	more := max(bytes/watcherBytes+1-s.retained, s.retained/8)
	grant, err := s.node.watchers.Acquire(s.life.Context(), more)
	if err == nil {
		s.retained, s.grants = s.retained+more, append(s.grants, grant)
	}
	return err
}

// Admit reports whether more events may be queued. Any stream may use the first half of the node's limit. The
// second half is divided equally among the clients, and a client's share among its streams.
func (s *Stream) Admit(bytes int) bool {
	n := s.node
	own, all := s.queued.Load()+int64(bytes), n.queued.Load()+int64(bytes)
	if own <= SmallBytes || all <= n.maxQueued/2 {
		return true
	}
	return all <= n.maxQueued && (s.feed || own*s.siblings.Load()*n.clients.Load() <= n.maxQueued/2)
}

// Roomy reports whether the events budget has room for a large batch. It reserves nothing.
func (s *Stream) Roomy() bool {
	grant, ok := s.node.events.TryAcquire(s.life.Context(), stepBytes)
	grant.Release()
	return ok
}

// Charge adds to the size and the memory of the queued events. Released memory counts until the next Settle.
func (s *Stream) Charge(bytes, memory int) {
	s.queued.Add(int64(bytes))
	if memory < 0 {
		s.polled.Add(int64(-memory))
	} else {
		s.node.queued.Add(int64(memory))
	}
}

// Settle says that all polled events have been sent.
func (s *Stream) Settle() {
	if memory := s.polled.Swap(0); memory != 0 {
		s.node.queued.Add(-memory)
	}
	if s.taken.Swap(false) {
		s.settled <- struct{}{} // there is room, because the next step waits for this signal
	}
}

// Send calls send once the budget has room for a message of the given size. For a message above SmallBytes, send
// must not return before the transport has freed it.
func (s *Stream) Send(bytes int, send func() error) error {
	if bytes > SmallBytes {
		grant, err := s.acquireMessage(copies * int64(bytes))
		if err != nil {
			return err
		}
		defer grant.Release()
		s.charged.Store(true)
		defer s.charged.Store(false)
	}
	s.sends.Add(1)
	defer s.sends.Add(1)
	return send()
}

// acquireMessage waits for the budget, unless the stream has or gets a grant for history. That grant is released
// only after further sends, so waiting with it could deadlock.
func (s *Stream) acquireMessage(bytes int64) (budget.Grant, error) {
	ctx, cancel := context.WithCancel(s.life.Context())
	defer cancel()
	s.mu.Lock()
	reserved := s.reserved
	s.interrupt = cancel
	s.mu.Unlock()
	if reserved {
		grant, _ := s.node.events.TryAcquire(ctx, bytes-stepBytes)
		return grant, nil
	}
	grant, err := s.node.acquire(ctx, bytes)
	if err != nil {
		return grant, context.Cause(s.life.Context())
	}
	return grant, nil
}

func (s *Stream) holdsMemory() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reserved || s.charged.Load()
}
