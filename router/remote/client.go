package remote

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/peercall"
)

// client makes calls of a shard's leader on another node.
type client struct {
	mesh peercall.Mesh
	node uint64
	// over ends when this node's replica learns of the leader of a later term.
	over context.Context //nolint:containedctx // lives as long as the term is thought to
}

// callIdempotent makes one call that the caller can repeat. It is abandoned when the term is over, because a stalled node
// never responds. It is not abandoned merely because no leader is known: on high-latency links a node loses sight of its
// leader now and then, and no call would ever complete.
func (c *client) callIdempotent[Request, Response any](
	ctx context.Context, m *peercall.Method[Request, Response], req Request,
) (resp Response, _ error) {
	request, err := m.Encode(req)
	if err != nil {
		return resp, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(c.over, func() { cancel(raft.ErrNotLeader) })
	defer stop()
	response, err := c.mesh.Call(ctx, c.node, request)
	switch {
	case errors.Is(err, peer.ErrUnsent), errors.Is(err, peer.ErrLost):
		return resp, raft.ErrNotLeader
	case err != nil:
		return resp, err
	}
	resp, err = m.Decode(response)
	if cutShort(err) {
		err = raft.ErrNotLeader
	}
	return resp, err
}

// callOnce makes one call that must not be repeated unless it certainly had no effect.
func (c *client) callOnce[Request, Response any](
	ctx context.Context, m *peercall.Method[Request, Response], req Request,
) (resp Response, _ error) {
	request, err := m.Encode(req)
	if err != nil {
		return resp, err
	}
	response, err := c.mesh.Call(ctx, c.node, request)
	switch {
	case errors.Is(err, peer.ErrUnsent):
		return resp, raft.ErrNotLeader
	case errors.Is(err, peer.ErrLost):
		return resp, raft.ErrTimeout
	case err != nil:
		return resp, err
	}
	resp, err = m.Decode(response)
	return resp, writeError(err)
}

// cutShort reports whether a leader abandoned a call without knowing its outcome. The context errors are the leader's:
// this node's call has not ended.
func cutShort(err error) bool {
	return errors.Is(err, raft.ErrStopped) || errors.Is(err, raft.ErrTimeout) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// writeError classifies the error in a leader's response to a write. It marks the outcome as unknown unless the error rules
// out a proposal; an unrecognized error may come from anywhere.
func writeError(err error) error {
	if err == nil {
		return nil
	}
	_, unrecognized := errors.AsType[*peercall.OtherError](err)
	if unrecognized || cutShort(err) || errors.Is(err, peercall.ErrMalformed) {
		return fmt.Errorf("%w (%v)", raft.ErrTimeout, err) //nolint:errorlint // the cause is the leader's
	}
	return err
}
