package callmux

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// finishTimeout is how long a stream that has ended tries to deliver its last results.
const finishTimeout = time.Second

var errUnread = fmt.Errorf("%w: its results were not read for %v; receive concurrently with sending", ErrLimit, writeTimeout)

// writer sends a stream's results. It keeps one message in the transport, and the next grows meanwhile.
type writer struct {
	*stream

	// idle holds a token while the transport has no message. written puts it back.
	idle    chan struct{}
	written func()
	// sent has the calls of the last message.
	sent          []*Call
	lastHeartbeat time.Time
}

func newWriter(s *stream) *writer {
	w := &writer{stream: s, idle: make(chan struct{}, 1)}
	w.written = func() { signal(w.idle) }
	w.written()
	return w
}

// run returns nil when the stream is closed and has nothing left to send.
func (w *writer) run(ctx context.Context) error {
	for due := true; ctx.Err() == nil; {
		if err := w.awaitIdle(ctx); err != nil {
			return err
		}
		batch, unfinished, closed := w.take()
		// A heartbeat goes early if that saves a message.
		if due || time.Since(w.lastHeartbeat) >= heartbeatInterval/2 && !isEmpty(batch) {
			batch.Heartbeat, due = w.heartbeat(), false
		}
		if err := w.send(batch); err != nil {
			return err
		}
		if closed && unfinished == 0 {
			break
		}
		select {
		case <-w.wake:
			if unfinished > 1 {
				runtime.Gosched() // the other calls of the same log entry are about to finish
			}
		case <-w.heartbeatDue.C:
			due = !w.rest()
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// rest postpones the heartbeat that is due if the stream has become idle, and reports whether it did.
func (w *writer) rest() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	left := idleHeartbeatInterval - time.Since(w.lastHeartbeat)
	if w.resting = len(w.calls) == 0 && left > 0; w.resting {
		w.heartbeatDue.Reset(left)
	}
	return w.resting
}

// awaitIdle waits until the previous message is written. The caller must then call send.
func (w *writer) awaitIdle(ctx context.Context) error {
	select {
	case <-w.idle:
		return nil
	default:
	}
	select {
	case <-w.idle:
		return nil
	case <-time.After(writeTimeout):
		return errUnread
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func isEmpty(b *latchkeyv1.ResultBatch) bool {
	return len(b.GetResults())+len(b.GetWaiting()) == 0 && b.GetHeartbeat() == nil
}

func (w *writer) send(batch *latchkeyv1.ResultBatch) error {
	if isEmpty(batch) {
		w.written()
		return nil
	}
	return w.peer.Send(batch, w.written)
}

// take returns the next message, and the number of calls that have yet to get into one.
func (w *writer) take() (_ *latchkeyv1.ResultBatch, unfinished int, closed bool) {
	release(w.sent)
	w.mu.Lock()
	n, size := 0, 0
	for ; n < len(w.finished) && size < MaxBatchBytes; n++ {
		size += w.finished[n].size
	}
	batch := &latchkeyv1.ResultBatch{Waiting: w.untold, Results: make([]*latchkeyv1.CallResult, n)}
	w.sent, w.untold = append(w.sent[:0], w.finished[:n]...), nil
	if w.finished = slices.Delete(w.finished, 0, n); len(w.finished) > 0 {
		signal(w.wake)
	}
	unfinished, closed = len(w.calls)+len(w.finished), w.closed
	w.mu.Unlock()
	for i, c := range w.sent {
		batch.Results[i] = &c.Result
	}
	w.backlog.Add(-int64(size))
	signal(w.drained)
	return batch, unfinished, closed
}

func release(calls []*Call) {
	for _, c := range calls {
		c.memory.Release()
	}
	clear(calls)
}

func (w *writer) heartbeat() *latchkeyv1.Heartbeat {
	w.lastHeartbeat = time.Now()
	w.heartbeatDue.Reset(heartbeatInterval)
	w.mu.Lock()
	keys := slices.Collect(maps.Values(w.waits))
	w.mu.Unlock()
	// The lowest key stands for its shard, so a client can tell that the same shard still lags.
	config, lowest := &w.server.config, make(map[uint64][]byte)
	for _, key := range keys {
		if shard := config.ShardOf(key); lowest[shard] == nil || bytes.Compare(key, lowest[shard]) < 0 {
			lowest[shard] = key
		}
	}
	h := &latchkeyv1.Heartbeat{MemberId: config.MemberID, IntervalMs: heartbeatInterval.Milliseconds()}
	for shard, key := range lowest {
		if w.server.lag.lagging(shard, key) {
			h.Lagging = append(h.Lagging, key)
		}
	}
	return h
}

// finish sends the remaining results if the client reads them promptly, because they may include grants. All calls must
// have ended.
func (w *writer) finish() {
	w.heartbeatDue.Stop()
	ctx, cancel := context.WithTimeout(context.Background(), finishTimeout)
	defer cancel()
	for len(w.finished) > 0 && w.awaitIdle(ctx) == nil {
		if batch, _, _ := w.take(); w.send(batch) != nil {
			break
		}
	}
	release(w.sent)
	release(w.finished)
}
