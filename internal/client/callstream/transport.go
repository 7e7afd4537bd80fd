package callstream

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

const (
	// openPatience is how long calls usually wait for a new stream, and openTimeout how long it may take to open.
	openPatience, openTimeout = time.Second, 10 * time.Second
	// The pause after a stream that has served no call doubles from minPause to maxPause.
	minPause, maxPause = hedge.Delay, 30 * time.Second
	// maxDraining bounds the old streams that stay open for their waiting calls.
	maxDraining = 8
)

var errNoHeartbeat = errors.New("the lock stream did not begin with a heartbeat")

// Config describes the servers of a Transport.
type Config struct {
	// Conn returns the connection for a new stream.
	Conn func() *grpc.ClientConn
	// Endpoints returns those among which the connection rotates, or nil if there is only ever one.
	Endpoints func() []string
	// Probe returns nil if another node than member promptly reads a key linearizably.
	Probe func(ctx context.Context, key []byte, member uint64) error
	// Opened is called for each stream, and says whether that goes through a proxy.
	Opened func(proxied bool)
	// Latency is shared with the client's unary calls.
	Latency *hedge.Latency
}

// Transport provides a working stream, which it opens on demand. It is safe for concurrent use.
type Transport struct {
	ctx    context.Context //nolint:containedctx // the lifetime and the metadata of all streams
	config Config
	// current is the newest stream, or nil. It changes with mu held.
	current atomic.Pointer[Stream]
	// avoid is the member that the next stream should not go to, or 0.
	avoid atomic.Uint64

	// mu protects the remaining fields.
	mu sync.Mutex
	// opening is nil unless a stream is being opened. It is closed when waiting for that is no longer worthwhile.
	opening  <-chan struct{}
	pause    time.Duration
	nextOpen time.Time
	old      []*Stream
	// supported is set when a stream opens, and cleared when the servers refuse one or none has opened for openTimeout.
	supported bool
	// fallbacksUntil is when the fallbacks so far are paid for.
	fallbacksUntil time.Time
	// lagged is when a stream last failed because of lag.
	lagged time.Time
}

// New returns a transport whose streams have the metadata of ctx, and end with it.
func New(ctx context.Context, c Config) *Transport { return &Transport{ctx: ctx, config: c} }

// Ready returns the stream for new calls. If there is none, it returns nil and opens one in the background.
func (t *Transport) Ready() *Stream {
	s, _ := t.get()
	return s
}

// Await is like Ready, but waits briefly if a stream is likely to open.
func (t *Transport) Await(ctx context.Context) *Stream {
	s, opening := t.get()
	if opening != nil {
		select {
		case <-opening:
			s, _ = t.get()
		case <-ctx.Done():
		}
	}
	return s
}

func (t *Transport) get() (_ *Stream, opening <-chan struct{}) {
	if s := t.current.Load(); s != nil && !s.Draining() {
		return s, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.current.Load(); s != nil {
		if !s.Draining() {
			return s, nil
		}
		t.retireLocked(s)
	}
	if t.opening == nil && t.ctx.Err() == nil && !time.Now().Before(t.nextOpen) {
		waiting, opened := context.WithTimeout(t.ctx, max(openPatience, t.config.Latency.Patience()))
		if t.opening = waiting.Done(); t.pause > 0 {
			opened()
		}
		go func() { t.replace(); opened() }()
	}
	return nil, t.opening
}

// retireLocked takes the current stream out of use.
func (t *Transport) retireLocked(s *Stream) {
	t.current.Store(nil)
	// A stream that is full before its first response is busy, not useless.
	if s.progress.Load() > 0 || s.full.Load() {
		t.pause = 0
	} else {
		t.backOffLocked()
		t.supported = !s.rejected.Load()
	}
	t.old = slices.DeleteFunc(append(t.old, s), func(s *Stream) bool { return s.ctx.Err() != nil || isClosed(s.failed) })
	if len(t.old) > maxDraining {
		slices.MinFunc(t.old, func(a, b *Stream) int { return cmp.Compare(a.unfinished.Load(), b.unfinished.Load()) }).fail()
	}
}

func (t *Transport) backOffLocked() {
	t.pause = timing.Backoff(t.pause, minPause, maxPause)
	t.nextOpen = time.Now().Add(hedge.Jitter(t.pause))
}

// replace opens the next stream.
func (t *Transport) replace() {
	// Its end closes the streams of the attempts that have lost.
	opening, cancel := context.WithTimeout(t.ctx, openTimeout)
	defer cancel()
	avoid := t.avoid.Swap(0)
	var rejected atomic.Int64
	s, err := hedge.Within(opening, hedge.Limits{Latency: t.config.Latency}, func(context.Context) (*Stream, error) {
		s, err := t.open(opening)
		for err == nil && s.heartbeat.Load().GetMemberId() == avoid && rejected.Add(1) < int64(len(s.endpoints)) {
			s, err = t.open(opening)
		}
		return s, err
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.opening, t.supported = nil, err == nil && s.keep(); !t.supported {
		t.backOffLocked()
		return
	}
	t.current.Store(s)
	go s.send()
	go s.receive()
	go s.supervise()
}

// open returns a stream that has had its first heartbeat. It ends with ctx unless the caller keeps it.
func (t *Transport) open(ctx context.Context) (_ *Stream, err error) {
	s := &Stream{
		t: t, wake: make(chan struct{}, 1), failed: make(chan struct{}), calls: make(map[uint64]*Call),
		endpoints: t.config.Endpoints(), acquires: window{free: acquireWindow}, monitors: window{free: monitorWindow},
	}
	s.ctx, s.hangUp = context.WithCancel(t.ctx)
	s.keep = context.AfterFunc(ctx, s.hangUp)
	var first *latchkeyv1.ResultBatch
	if s.rpc, err = latchkeyv1.NewLockStreamClient(t.config.Conn()).Open(s.ctx, grpc.MaxCallRecvMsgSize(math.MaxInt32)); err == nil {
		first, err = s.rpc.Recv()
	}
	if first.GetHeartbeat() == nil {
		return nil, cmp.Or(err, errNoHeartbeat)
	}
	s.heartbeat.Store(first.GetHeartbeat())
	header, _ := s.rpc.Header() // it has arrived
	s.proxied = len(header["server"]) > 0
	t.config.Opened(s.proxied)
	return s, nil
}
