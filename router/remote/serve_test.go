package remote

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// A request without an epoch must not pass the auth epoch barrier.
func TestAuthEpochIsRequired(t *testing.T) {
	for _, request := range []string{"\x15\x09\x0a", "\x20\x09\x0a", "\x49\x09\x01\x0a", "\x16\x09\x0a\x01"} {
		noLeader := func(context.Context, uint64, func(context.Context, leader.Leader) error) error {
			return raft.ErrNotLeader
		}
		handle := leaderHandlers[request[0]]
		if _, err := handle(t.Context(), []byte(request[1:]), noLeader); !errors.Is(err, peercall.ErrMalformed) {
			t.Errorf("%q without an epoch: %v", request, err)
		}
		if _, err := handle(t.Context(), []byte(request[1:]+"\x07"), noLeader); !errors.Is(err, raft.ErrNotLeader) {
			t.Errorf("%q with an epoch: %v", request, err)
		}
	}
}

// No message of another node takes this one down, whatever its bytes.
func FuzzHandle(f *testing.F) {
	f.Add([]byte{closeRevisionsMethod.Number, 2, 1, 4})
	for method := range byte(74) {
		f.Add([]byte{method, 2, 4, 200, 1, 1, 1, 1, 1, 1})
		f.Add([]byte{method, 2, 255, 255, 255, 255, 255, 255, 255, 255, 127})
	}
	var table peercall.Table
	ServeSystem(&table, &oneLeader{err: raft.ErrNotLeader})
	ServeShards(&table, func(uint64) *shard.Data { return nil })
	f.Fuzz(func(t *testing.T, message []byte) {
		fuzztest.BoundAllocation(t, len(message))
		response := append([]byte{0}, message...)
		_, _ = timeToLiveMethod.Decode(response)
		_, _ = meteredMethod.Decode(response)
		_, _ = writeMethod.Decode(response)
		_, _ = writeListMethod.Decode(response)
		_, _ = forwardListMethod.Decode(response)
		_, _ = askMethod.Decode(response)
		response = table.Handle(t.Context(), message)
		closesNone := len(message) > 0 && message[0] == closeRevisionsMethod.Number && bytes.Equal(response, []byte{0, 0})
		if peercall.ErrorOf(response) == nil && !closesNone {
			t.Errorf("%x succeeded without a shard", message)
		}
	})
}
