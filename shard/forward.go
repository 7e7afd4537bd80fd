package shard

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// Sent is a command that a gateway node forwards to the leader.
type Sent struct {
	// ID identifies the command, which enters at most one batch.
	ID raft.CommandID
	// Term is the only term in which the leader may propose the command.
	Term uint64
	// Precondition is the authorization precondition, or nil.
	Precondition *Precondition
	// Kind and Request are the command's type and encoded request. appendStep encodes the request of a transaction step.
	Kind    Kind
	Request []byte
}

// Append appends the command's encoding to dst.
func (s *Sent) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, s.ID.Gateway)
	dst = binary.AppendUvarint(dst, s.ID.Sequence)
	dst = binary.AppendUvarint(dst, s.Term)
	if s.Precondition != nil {
		dst = appendPrecondition(append(dst, byte(kindAuthorized)), s.Precondition)
	}
	return append(append(dst, byte(s.Kind)), s.Request...)
}

var errBadSent = errors.New("malformed forwarded command")

// CutSent decodes the output of Append. The request aliases src.
func CutSent(src []byte) (s Sent, err error) {
	if len(src) < 8 {
		return s, errBadSent
	}
	s.ID.Gateway, src = binary.BigEndian.Uint64(src), src[8:]
	for _, p := range []*uint64{&s.ID.Sequence, &s.Term} {
		v, n := binary.Uvarint(src)
		if n <= 0 {
			return s, errBadSent
		}
		*p, src = v, src[n:]
	}
	if len(src) > 0 && Kind(src[0]) == kindAuthorized {
		g, rest, err := cutPrecondition(src[1:])
		if err != nil {
			return s, err
		}
		s.Precondition, src = &g, rest
	}
	if len(src) == 0 {
		return s, errBadSent
	}
	s.Kind, s.Request = Kind(src[0]), src[1:]
	return s, nil
}

// WriteForwarded replicates another node's command. It returns nil once the command has applied here, even if apply
// rejected it: the gateway takes the result from its own replica. After ErrTimeout, ErrStopped or a context's error,
// the outcome is unknown. After any other error, the command will never apply.
func (d *Data) WriteForwarded(ctx context.Context, s Sent) error {
	put := d.submitForwarded
	if s.Kind == kindPrepare || s.Kind == kindDecide {
		put = d.takeForwarded
	}
	o, err := put(ctx, &s)
	if err == nil && !o.Applied {
		err = o.Err
	}
	return err
}

// submitForwarded decodes and replicates another node's request.
func (d *Data) submitForwarded(ctx context.Context, s *Sent) (raft.Outcome, error) {
	request, err := s.request()
	if err != nil {
		return raft.Outcome{}, err
	}
	return d.submit(ctx, s, request)
}

// takeForwarded decodes and replicates a step of a transaction that another node coordinates.
func (d *Data) takeForwarded(ctx context.Context, s *Sent) (raft.Outcome, error) {
	step, err := cutStep(s.Kind, s.Request)
	if err != nil {
		return raft.Outcome{}, err
	}
	return d.take(ctx, raft.Proposal{Term: s.Term, ID: s.ID}, s.Precondition, &step)
}

// ForwardStep replicates a transaction step, like Take, if another node leads the shard. send delivers the step to that node.
func (d *Data) ForwardStep(ctx context.Context, send func(context.Context, Sent) error, g *Precondition, s *Step) (any, error) {
	request := appendStep(nil, s)
	return d.replica.Forward(ctx, func(ctx context.Context, id raft.CommandID, term uint64) error {
		return send(ctx, Sent{ID: id, Term: term, Precondition: g, Kind: s.kind(), Request: request})
	})
}

// Sent encodes the step for forwarding by a gateway that has no replica of the shard. It sets no command ID, because a
// gateway needs one only to find the outcome on its own replica.
func (s *Step) Sent(g *Precondition) Sent {
	return Sent{Precondition: g, Kind: s.kind(), Request: appendStep(nil, s)}
}

// Writer is the write interface of a data shard's leader.
type Writer interface {
	Write(ctx context.Context, g *Precondition, kind Kind, request proto.Message) (result any, err error)
	Take(ctx context.Context, g *Precondition, s *Step) (result any, err error)
}

// Deliver decodes a forwarded command that has no command ID, submits it to the leader as a new command, and returns its result.
func (s *Sent) Deliver(ctx context.Context, to Writer) (any, error) {
	if s.Kind == kindPrepare || s.Kind == kindDecide {
		step, err := cutStep(s.Kind, s.Request)
		if err != nil {
			return nil, err
		}
		return to.Take(ctx, s.Precondition, &step)
	}
	request, err := s.request()
	if err != nil {
		return nil, err
	}
	return to.Write(ctx, s.Precondition, s.Kind, request)
}

// appendStep encodes a step for forwarding: one byte for Step.Patient, and then the message.
func appendStep(dst []byte, s *Step) []byte {
	mayWait := byte(0)
	if s.Patient {
		mayWait = 1
	}
	return s.append(append(dst, mayWait))
}

// cutStep decodes the output of appendStep.
func cutStep(kind Kind, src []byte) (s Step, err error) {
	if len(src) == 0 || src[0] > 1 {
		return s, errBadSent
	}
	s.Patient = src[0] == 1
	if kind == kindPrepare {
		var p commit.Prepare
		p, err = commit.DecodePrepare(src[1:])
		s.Prepare = &p
	} else {
		var d commit.Decision
		d, err = commit.DecodeDecision(src[1:])
		s.Decision = &d
	}
	if err != nil {
		return s, fmt.Errorf("%w: %w", errBadSent, err)
	}
	return s, nil
}

// Forward is Write for a shard that another node leads. send delivers the command to that node, and returns the result
// of its WriteForwarded or a transport error.
func (d *Data) Forward(
	ctx context.Context, send func(context.Context, Sent) error, g *Precondition, kind Kind, request proto.Message,
) (any, error) {
	return ForwardBy(request, func(payload []byte) (any, error) {
		return d.replica.Forward(ctx, func(ctx context.Context, id raft.CommandID, term uint64) error {
			return send(ctx, Sent{ID: id, Term: term, Precondition: g, Kind: kind, Request: payload})
		})
	})
}

// ForwardBy encodes a request and sends it with forward. It retries once for each foreign lease that apply reports
// missing, because the lease may have been granted since the verdict.
func ForwardBy(request proto.Message, forward func(payload []byte) (any, error)) (any, error) {
	payload, err := raft.EncodeRequest(request)
	if err != nil {
		return nil, err
	}
	var missing missingLeases
	for {
		result, err := forward(payload)
		if retry, err := missing.retry(err); !retry {
			return result, err
		}
	}
}
