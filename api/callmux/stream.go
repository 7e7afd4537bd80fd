package callmux

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// stream is the state of one call of Serve.
type stream struct {
	ctx    context.Context //nolint:containedctx // the stream's lifetime
	server *Server
	peer   Peer
	// wake tells the writer that there is something to send, and drained tells the reader that backlog has shrunk.
	wake, drained chan struct{}
	// backlog is the size of the results in finished.
	backlog atomic.Int64
	// starting counts the calls and groups that no worker has begun, and running those that have not ended.
	starting, running sync.WaitGroup
	// heartbeatDue fires after interval without a message, and reviewDue when the lagging keys may have changed.
	heartbeatDue, reviewDue *time.Timer
	interval                time.Duration
	// lagOfAllCalls extends the lagging keys to calls that are not waiting.
	lagOfAllCalls bool

	// mu protects the remaining fields.
	mu    sync.Mutex
	calls map[uint64]*Call
	// waits has the key of each waiting call. untold lists those that the client has yet to hear of.
	waits    map[uint64][]byte
	untold   []uint64
	finished []*Call
	// closed is set when the stream takes no more calls.
	closed bool
	// resting is set while heartbeatDue runs for idleHeartbeatInterval.
	resting bool
	// reviewing is set while a review is scheduled.
	reviewing bool
}

// Serve runs a stream until it fails, ctx ends, or the client has closed its side and received all results. No call
// outlives it. interval is the heartbeat interval that the client has asked for, or 0.
func (s *Server) Serve(ctx context.Context, peer Peer, interval time.Duration) error {
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	st := &stream{
		ctx: ctx, server: s, peer: peer, wake: make(chan struct{}, 1), drained: make(chan struct{}, 1),
		calls: make(map[uint64]*Call), waits: make(map[uint64][]byte),
		interval: min(max(interval, minHeartbeatInterval), maxHeartbeatInterval), lagOfAllCalls: interval > 0,
	}
	st.heartbeatDue, st.reviewDue = time.NewTimer(st.interval), time.NewTimer(reviewDelay)
	unsubscribe := s.lag.subscribe(st)
	defer unsubscribe()
	// The calls must not see the stream's error as their cause: its code would claim that their writes were rejected.
	writing, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	s.readers.Go(func() {
		if err := st.read(ctx); err != nil && !errors.Is(err, io.EOF) {
			fail(err)
		}
		st.close()
	})
	w := newWriter(st)
	err := w.run(writing)
	abort()
	st.close()
	st.running.Wait()
	w.finish()
	return err
}

func (s *stream) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	signal(s.wake)
}

// read starts the client's calls. It returns nil if ctx has ended.
func (s *stream) read(ctx context.Context) error {
	authenticated, lastID := ctx, uint64(0)
	for ctx.Err() == nil {
		if s.backlog.Load() >= MaxBatchBytes {
			select {
			case <-s.drained:
			case <-ctx.Done():
			}
			continue
		}
		batch, err := s.peer.Receive()
		if err == nil {
			lastID, err = checkBatch(batch, lastID)
		}
		if err != nil {
			return err
		}
		if batch.GetToken() != "" {
			authenticated = s.peer.WithToken(ctx, batch.GetToken()) //nolint:fatcontext // derived from ctx, not from itself
		}
		s.startAll(authenticated, s.register(authenticated, batch))
		// A flood must not create goroutines faster than the budgets can refuse their calls.
		s.starting.Wait()
	}
	return nil
}

// checkBatch validates a batch and returns the highest ID so far.
func checkBatch(batch *latchkeyv1.CallBatch, lastID uint64) (uint64, error) {
	if len(batch.GetCalls()) > maxBatchCalls {
		return 0, ErrTooManyCalls
	}
	for _, c := range batch.GetCalls() {
		if c.GetId() <= lastID {
			return 0, fmt.Errorf("%w: call ID %d must be greater than %d", ErrMalformed, c.GetId(), lastID)
		}
		lastID = c.GetId()
	}
	return lastID, nil
}

// register applies a batch's cancellations and returns its calls, which the caller must start.
func (s *stream) register(ctx context.Context, batch *latchkeyv1.CallBatch) []*Call {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	calls := make([]*Call, len(batch.GetCalls()))
	for i, r := range batch.GetCalls() {
		c := &Call{Context: ctx, s: s, Request: r, Result: latchkeyv1.CallResult{Id: r.GetId()}}
		calls[i], s.calls[r.GetId()] = c, c
	}
	if s.resting && len(calls) > 0 {
		s.resting = false
		s.heartbeatDue.Reset(s.interval)
	}
	if s.lagOfAllCalls && len(calls) > 0 {
		s.reviewSoonLocked()
	}
	s.running.Add(len(calls))
	for _, id := range batch.GetCancel() {
		if c := s.calls[id]; c != nil {
			c.cancelLocked()
		}
	}
	return calls
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
