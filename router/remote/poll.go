package remote

import (
	"context"
	"encoding/binary"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// The shortest encodings of a poll, and of a standing with its shard ID, in bytes.
const (
	minPollBytes     = 3
	minStandingBytes = 5
)

// Poll calls Server.Poll on another node.
func Poll(ctx context.Context, mesh Mesh, node uint64, polls []raft.Poll) (map[uint64]raft.Standing, error) {
	request := binary.AppendUvarint([]byte{methodPoll}, uint64(len(polls)))
	for _, p := range polls {
		request = binary.AppendUvarint(request, p.ShardID)
		request = binary.AppendUvarint(request, p.Nominate)
		request = binary.AppendUvarint(request, p.Membership)
	}
	r, err := ask(ctx, mesh, node, request)
	if err != nil {
		return nil, err
	}
	standings := make(map[uint64]raft.Standing)
	for range r.count(minStandingBytes) {
		shardID := r.uvarint()
		standings[shardID] = raft.Standing{Idle: r.bool(), Term: r.uvarint(), LogTerm: r.uvarint(), LogIndex: r.uvarint()}
	}
	return standings, r.done()
}

func (s *Server) poll(_ context.Context, r *reader) ([]byte, error) {
	polls := list(r, r.count(minPollBytes), func() raft.Poll {
		return raft.Poll{ShardID: r.uvarint(), Nominate: r.uvarint(), Membership: r.uvarint()}
	})
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Poll == nil {
		return nil, raft.ErrStopped
	}
	standings := s.Poll(polls)
	response := binary.AppendUvarint([]byte{codeOK}, uint64(len(standings)))
	for shardID, standing := range standings {
		response = binary.AppendUvarint(response, shardID)
		response = appendBool(response, standing.Idle)
		response = binary.AppendUvarint(response, standing.Term)
		response = binary.AppendUvarint(response, standing.LogTerm)
		response = binary.AppendUvarint(response, standing.LogIndex)
	}
	return response, nil
}
