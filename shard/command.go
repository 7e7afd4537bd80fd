package shard

import (
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// Command is a request or a transaction step on its way to a shard's leader.
type Command struct {
	// ID identifies a forwarded command, which enters at most one batch. Term is the only term in which the leader may
	// propose it. Both are zero unless the sender takes the outcome from its own replica.
	ID   raft.CommandID
	Term uint64
	// Precondition is the authorization precondition, or nil.
	Precondition *Precondition
	// Kind and Request are the command's type and encoded request. Request is nil if Step is set.
	Kind    Kind
	Request []byte
	// Decoded and Step are the decoded forms of a request and of a transaction step. Both are nil in a command from another node.
	Decoded proto.Message
	Step    *Step
}

// NewCommand encodes a request. g is the authorization precondition, or nil.
func NewCommand(g *Precondition, kind Kind, request proto.Message) (Command, error) {
	payload, err := raft.EncodeRequest(request)
	return Command{Precondition: g, Kind: kind, Request: payload, Decoded: request}, err
}

// IsStep reports whether the command is a step of a cross-shard transaction.
func (c *Command) IsStep() bool { return c.Kind == kindPrepare || c.Kind == kindDecide }

// Append appends the command's encoding to dst.
func (c *Command) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, c.ID.Gateway)
	dst = binary.AppendUvarint(dst, c.ID.Sequence)
	dst = binary.AppendUvarint(dst, c.Term)
	if c.Precondition != nil {
		dst = appendPrecondition(append(dst, byte(kindAuthorized)), c.Precondition)
	}
	dst = append(dst, byte(c.Kind))
	if c.Step != nil {
		return appendStep(dst, c.Step)
	}
	return append(dst, c.Request...)
}

var errBadCommand = errors.New("malformed forwarded command")

// CutCommand decodes the output of Append. The request aliases src.
func CutCommand(src []byte) (c Command, err error) {
	if len(src) < 8 {
		return c, errBadCommand
	}
	c.ID.Gateway, src = binary.BigEndian.Uint64(src), src[8:]
	for _, p := range []*uint64{&c.ID.Sequence, &c.Term} {
		v, n := binary.Uvarint(src)
		if n <= 0 {
			return c, errBadCommand
		}
		*p, src = v, src[n:]
	}
	if len(src) > 0 && Kind(src[0]) == kindAuthorized {
		g, rest, err := cutPrecondition(src[1:])
		if err != nil {
			return c, err
		}
		c.Precondition, src = &g, rest
	}
	if len(src) == 0 {
		return c, errBadCommand
	}
	c.Kind, c.Request = Kind(src[0]), src[1:]
	return c, nil
}

// step returns the command's transaction step.
func (c *Command) step() (*Step, error) {
	if c.Step != nil {
		return c.Step, nil
	}
	s, err := cutStep(c.Kind, c.Request)
	return &s, err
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
		return s, errBadCommand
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
		return s, fmt.Errorf("%w: %w", errBadCommand, err)
	}
	return s, nil
}
