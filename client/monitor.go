package client

import (
	"context"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// awaitDeleted returns true when an entry that existed at p.rev has been deleted, and false when ctx ends. It relies
// on a lock stream while one works. Otherwise it watches and polls.
func (c *Client) awaitDeleted(ctx context.Context, key string, p place) bool {
	waiting, deleted := context.WithCancel(ctx)
	defer deleted()
	m := monitor{c: c, r: &request{c: c}, entry: &latchkeyv1.QueueEntry{Key: []byte(key), FencingToken: p.token}}
	defer m.cancel()
	for waiting.Err() == nil {
		if !m.start(waiting) {
			polling, stop := context.WithCancel(waiting)
			c.onDelete(polling, key, p.rev, deleted)
			gone := m.poll(polling)
			if stop(); gone || waiting.Err() != nil {
				break
			}
		}
		if m.call.AwaitEnd(waiting); m.reported() {
			break
		}
		_ = sleep(waiting, retryPause) // the loop checks the context
	}
	return ctx.Err() == nil
}

// monitor is the state of awaitDeleted.
type monitor struct {
	c     *Client
	r     *request
	entry *latchkeyv1.QueueEntry
	// call is the latest attempt on a lock stream, or nil.
	call *streamed
}

// start reports whether a server monitors the entry or has reported its deletion. It starts an attempt if necessary.
func (m *monitor) start(ctx context.Context) bool {
	if !m.c.wrapped() && (m.call == nil || !m.call.Live() && !m.reported()) {
		m.cancel()
		call := &latchkeyv1.Call{Request: &latchkeyv1.Call_Monitor{Monitor: m.entry}}
		if m.call = m.r.stream(ctx, call, streamUse{key: string(m.entry.GetKey()), patient: true}); m.call != nil {
			m.call.Await(ctx)
		}
	}
	return m.call != nil && (m.call.Waiting() || m.reported() || ctx.Err() != nil)
}

func (m *monitor) reported() bool {
	if !m.call.Finished() {
		return false
	}
	_, err := m.call.Result()
	return err == nil
}

// poll returns true if it finds the entry deleted, and false when start succeeds or ctx ends.
func (m *monitor) poll(ctx context.Context) bool {
	for m.c.awaitPoll(ctx) == nil && !m.start(ctx) {
		if kv, err := m.c.get(ctx, string(m.entry.GetKey())); err == nil {
			if kv.GetCreateRevision() != m.entry.GetFencingToken() {
				return true
			}
			m.call.overtaken()
		}
	}
	return false
}

func (m *monitor) cancel() {
	if m.call != nil {
		m.call.Cancel()
	}
}
