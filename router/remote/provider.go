package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
)

// Providers reaches the replicas on other nodes.
type Providers struct {
	Mesh Mesh
}

var _ leader.Providers = Providers{}

// Provider returns a node's replica of a shard.
func (h Providers) Provider(to provider.Target, shardID uint64, note func(*provider.Status)) leader.Provider {
	wrapped := &envelope{mesh: h.Mesh, shardID: shardID, note: note}
	return &remoteProvider{shardCalls: shardCalls{client: client{mesh: wrapped, node: to.Node, over: to.Over}, shardID: shardID}}
}

// remoteProvider is a replica on another node.
type remoteProvider struct {
	shardCalls
}

// Write has the provider put commands through the log, and returns their outcomes.
func (h *remoteProvider) Write(ctx context.Context, commands []shard.Command, mode shard.WaitMode) []raft.Outcome {
	if mode == shard.NoWait {
		return h.writeTogether(ctx, commands)
	}
	return shard.InOrder(commands, func(c shard.Command) raft.Outcome { return h.writeAlone(ctx, c) })
}

func (h *remoteProvider) writeAlone(ctx context.Context, c shard.Command) raft.Outcome {
	to := h
	if !c.IsStep() {
		to = h.metered(ctx)
	}
	r, err := to.call(ctx, false, methodWrite, c.Append)
	if err != nil {
		return raft.Outcome{Err: err}
	}
	result, err := cutWriteResult(&r)
	if err != nil {
		return raft.Outcome{Err: openOutcome(err)}
	}
	return raft.Outcome{Result: result}
}

// RenewBatch renews nothing: a gateway without a replica renews each lease separately.
func (*remoteProvider) RenewBatch(context.Context, shard.AuthEpoch, []int64) (ttls []int64, err error) {
	return nil, raft.ErrWouldWait
}

// CommitBound is of use only with a local replica. A gateway without one queries the provider for a scoped barrier.
func (*remoteProvider) CommitBound(context.Context) (uint64, error) { return 0, errors.ErrUnsupported }

// Query reads the replica.
func (h *remoteProvider) Query(ctx context.Context, q *provider.Query) (*provider.Answer, error) {
	encoded, err := proto.Marshal(q)
	if err != nil {
		return nil, fmt.Errorf("encode query: %w", err)
	}
	to := h
	if q.GetRead() != nil || q.GetView() != nil || listsLeases(q) {
		to = h.metered(ctx)
	}
	r, err := to.call(ctx, true, methodQuery, func(dst []byte) []byte { return append(dst, encoded...) })
	if err != nil {
		return nil, err
	}
	a := new(provider.Answer)
	if err := proto.Unmarshal(r.rest, a); err != nil {
		return nil, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return a, nil
}

// envelope is a Mesh that wraps each request in methodProvider.
type envelope struct {
	mesh    Mesh
	shardID uint64
	note    func(*provider.Status)
}

// Call returns the wrapped call's response, after it has passed on the status.
func (e *envelope) Call(ctx context.Context, node uint64, request []byte) ([]byte, error) {
	head := binary.AppendUvarint([]byte{methodProvider}, e.shardID)
	answer, _, err := e.exchange(ctx, node, slices.Concat(head, request))
	return answer, err
}

// exchange sends a wrapped request. size is that of a response to methodMetered.
func (e *envelope) exchange(ctx context.Context, node uint64, request []byte) (answer []byte, size int64, err error) {
	answer, err = e.mesh.Call(ctx, node, request)
	if errors.Is(err, peer.ErrUnsent) || errors.Is(err, peer.ErrLost) {
		e.note(nil)
	}
	if err != nil {
		return nil, 0, err
	}
	body, err := open(answer)
	if err != nil {
		e.note(nil)
		return nil, 0, peer.ErrUnsent // the node is starting, and has not looked at the wrapped call
	}
	r := reader{rest: body}
	status, pieces := cutStatus(&r), r.uvarint()
	if request[0] == methodMetered {
		size = r.varint()
	}
	if r.done() != nil {
		return nil, 0, peer.ErrLost
	}
	if pieces != 0 {
		if r.rest, err = e.fetch(ctx, node, pieces, append(make([]byte, 0, min(max(size, 0), maxPendingBytes)), r.rest...)); err != nil {
			return nil, 0, err
		}
	}
	e.note(&status)
	return r.rest, size, nil
}

// fetch appends the remaining pieces of a response to its first.
func (e *envelope) fetch(ctx context.Context, node, pieces uint64, whole []byte) ([]byte, error) {
	for more := true; more; {
		request := binary.AppendUvarint(binary.AppendUvarint([]byte{methodPiece}, e.shardID), pieces)
		r, err := ask(ctx, e.mesh, node, binary.AppendUvarint(request, uint64(len(whole))))
		if ctx.Err() != nil {
			// An offset beyond the end makes the provider drop the response. If this fails, the response expires.
			dropping, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
			_, _ = ask(dropping, e.mesh, node, binary.AppendUvarint(slices.Clone(request), math.MaxUint64))
			cancel()
			return nil, context.Cause(ctx)
		}
		more = r.bool()
		if err != nil || r.done() != nil {
			return nil, peer.ErrLost // the wrapped call has been carried out
		}
		whole = append(whole, r.rest...)
	}
	return whole, nil
}

// appendStatus writes a status as a message of its own, which a later version may extend.
func appendStatus(dst []byte, s provider.Status) []byte {
	var room [7 * binary.MaxVarintLen64]byte
	b := binary.AppendUvarint(binary.AppendUvarint(appendBool(room[:0], s.Serves), s.Leader), s.Term)
	b = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(b, s.Applied), s.Revision), s.Resolved)
	return appendBytes(dst, appendBool(binary.AppendUvarint(b, s.AuthEpoch), s.Slow))
}

func cutStatus(r *reader) provider.Status {
	part := reader{rest: r.bytes()}
	s := provider.Status{
		Serves: part.bool(), Leader: part.uvarint(), Term: part.uvarint(),
		Applied: part.uvarint(), Revision: part.varint(), Resolved: part.varint(), AuthEpoch: part.uvarint(), Slow: part.bool(),
	}
	r.bad = r.bad || part.bad
	return s
}
