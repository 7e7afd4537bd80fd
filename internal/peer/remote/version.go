package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// methodVersion asks a node for the version of its binary, and optionally to announce it.
const methodVersion byte = 107

// Version calls Server.Version on another node. A release without the method yields errors.ErrUnsupported.
func Version(ctx context.Context, mesh Mesh, node uint64, announce uint32) (supported uint32, hold bool, err error) {
	r, err := ask(ctx, mesh, node, binary.AppendUvarint([]byte{methodVersion}, uint64(announce)))
	if err != nil {
		return 0, false, unsupported(err, methodVersion)
	}
	supported, hold = uint32(r.uvarint()), r.bool()
	return supported, hold, r.done()
}

// unsupported turns an earlier release's rejection of a method into errors.ErrUnsupported. The rejection has no
// code of its own, and the first release puts a prefix before its text.
func unsupported(err error, method byte) error {
	if f, ok := errors.AsType[failure](err); ok && strings.HasSuffix(f.text, fmt.Sprintf("%v: method %d", errMalformed, method)) {
		return errors.ErrUnsupported
	}
	return err
}

func (s *Server) version(ctx context.Context, _ byte, r *reader) ([]byte, error) {
	announce := uint32(r.uvarint())
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Version == nil {
		return nil, raft.ErrStopped
	}
	supported, hold, err := s.Version(ctx, announce)
	return appendBool(binary.AppendUvarint([]byte{codeOK}, uint64(supported)), hold), err
}
