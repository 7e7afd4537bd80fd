package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

// This file has both sides of the small methods that concern a node as a whole.

// Missed asks a node whether it considers another node a leader, but has not heard from it for an election timeout.
func Missed(ctx context.Context, mesh Mesh, node, missing uint64) (bool, error) {
	r, err := ask(ctx, mesh, node, binary.AppendUvarint([]byte{methodMissed}, missing))
	if err != nil {
		return false, err
	}
	missed := r.bool()
	return missed, r.done()
}

func (s *Server) missed(_ context.Context, r *reader) ([]byte, error) {
	node := r.uvarint()
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Missed == nil {
		return nil, raft.ErrStopped
	}
	return appendBool([]byte{codeOK}, s.Missed(node)), nil
}

// TakeOver calls Server.TakeOver on another node.
func TakeOver(ctx context.Context, mesh Mesh, node, shardID uint64, from raft.Leader) error {
	request := binary.AppendUvarint([]byte{methodTakeOver}, shardID)
	_, err := ask(ctx, mesh, node, binary.AppendUvarint(binary.AppendUvarint(request, from.ReplicaID), from.Term))
	return err
}

func (s *Server) takeOver(_ context.Context, r *reader) ([]byte, error) {
	shardID, from := r.uvarint(), raft.Leader{ReplicaID: r.uvarint(), Term: r.uvarint()}
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.TakeOver == nil {
		return nil, raft.ErrStopped
	}
	s.TakeOver(shardID, from)
	return []byte{codeOK}, nil
}

// Versions describes a node's binary.
type Versions struct {
	// Supported is its system.Version.
	Supported uint32
	// Oldest is its system.OldestVersion, or 0 for a release up to 1.3.
	Oldest uint32
	// Hold says that it was started with a hold on the cluster version.
	Hold bool
}

// Version calls Server.Version on another node. A release without the method yields errors.ErrUnsupported.
func Version(ctx context.Context, mesh Mesh, node uint64, announce uint32) (Versions, error) {
	r, err := ask(ctx, mesh, node, binary.AppendUvarint([]byte{methodVersion}, uint64(announce)))
	if f, ok := errors.AsType[failure](err); ok && strings.HasSuffix(f.text, unknownMethod(methodVersion).Error()) {
		return Versions{}, errors.ErrUnsupported
	}
	if err != nil {
		return Versions{}, err
	}
	v := Versions{Supported: uint32(r.uvarint()), Hold: r.bool()}
	if len(r.rest) > 0 {
		v.Oldest = uint32(r.uvarint())
	}
	return v, r.done()
}

func (s *Server) version(ctx context.Context, r *reader) ([]byte, error) {
	announce := uint32(r.uvarint())
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Version == nil {
		return nil, raft.ErrStopped
	}
	supported, hold, err := s.Version(ctx, announce)
	response := appendBool(binary.AppendUvarint([]byte{codeOK}, uint64(supported)), hold)
	return binary.AppendUvarint(response, system.OldestVersion), err
}

// RollbackChecked calls Server.RollbackChecked on another node. A failed call counts as false.
func RollbackChecked(ctx context.Context, mesh Mesh, node uint64) bool {
	r, err := ask(ctx, mesh, node, []byte{methodChecked})
	return err == nil && r.bool() && r.done() == nil
}

func (s *Server) rollbackChecked(context.Context, *reader) ([]byte, error) {
	return appendBool([]byte{codeOK}, s.RollbackChecked != nil && s.RollbackChecked()), nil
}

// Attest calls Server.Attest on another node.
func Attest(ctx context.Context, mesh Mesh, node uint64, nonce []byte) ([]byte, error) {
	r, err := ask(ctx, mesh, node, appendBytes([]byte{methodAttest}, nonce))
	if err != nil {
		return nil, err
	}
	attestation := r.bytes()
	return attestation, r.done()
}

func (s *Server) attest(_ context.Context, r *reader) ([]byte, error) {
	nonce := r.bytes()
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Attest == nil {
		return nil, raft.ErrStopped
	}
	return appendBytes([]byte{codeOK}, s.Attest(nonce)), nil
}

// ProposeKey calls Server.ProposeKey on another node.
func ProposeKey(ctx context.Context, mesh Mesh, node uint64, publicKey []byte) ([]byte, error) {
	r, err := ask(ctx, mesh, node, appendBytes([]byte{methodProposeKey}, publicKey))
	if err != nil {
		return nil, err
	}
	proposal := r.bytes()
	return proposal, r.done()
}

func (s *Server) proposeKey(_ context.Context, r *reader) ([]byte, error) {
	publicKey := r.bytes()
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.ProposeKey == nil {
		return nil, raft.ErrStopped
	}
	proposal, err := s.ProposeKey(publicKey)
	if err != nil {
		return nil, err
	}
	return appendBytes([]byte{codeOK}, proposal), nil
}
