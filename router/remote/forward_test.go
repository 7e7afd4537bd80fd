package remote

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/coalesce"
	"github.com/latchkey-db/latchkey/shard"
)

// fixedResponse is a Mesh that gives the same response to every call.
type fixedResponse []byte

func (f fixedResponse) Call(context.Context, uint64, []byte) ([]byte, error) { return f, nil }

// A malformed response must leave every outcome unknown. Otherwise a retry could apply a command twice.
func TestForwardBatchResponses(t *testing.T) {
	failed := func(i byte, err error) []byte { return appendBytes([]byte{i}, failedAnswer(err)) }
	ok := func(failures ...[]byte) []byte { return append([]byte{codeOK}, bytes.Join(failures, nil)...) }
	unknown := [3]error{raft.ErrTimeout, raft.ErrTimeout, raft.ErrTimeout}
	for name, tc := range map[string]struct {
		response []byte
		want     [3]error
	}{
		"applied":      {response: ok()},
		"two rejected": {ok(failed(0, raft.ErrWouldWait), failed(2, raft.ErrTooManyRequests)), [3]error{raft.ErrWouldWait, nil, raft.ErrTooManyRequests}},
		"two unknown":  {ok(failed(1, raft.ErrStopped), failed(2, errors.New("other"))), [3]error{nil, raft.ErrTimeout, raft.ErrTimeout}},
		"all rejected": {failedAnswer(raft.ErrNotLeader), [3]error{raft.ErrNotLeader, raft.ErrNotLeader, raft.ErrNotLeader}},
		"empty":        {nil, unknown},
		"bad index":    {ok(failed(0, raft.ErrNotLeader), failed(3, raft.ErrNotLeader)), unknown},
		"truncated":    {ok(failed(0, raft.ErrNotLeader), []byte{1, 9}), unknown},
	} {
		l := remoteLeader{shardCalls: shardCalls{client: client{mesh: fixedResponse(tc.response)}}}
		for i, err := range l.forwardMany(t.Context(), make([]forwarded, len(tc.want))) {
			if !errors.Is(err, tc.want[i]) {
				t.Errorf("%s: command %d got %v, want %v", name, i, err, tc.want[i])
			}
		}
	}
}

func TestForwardBatchRequests(t *testing.T) {
	command := appendBytes(nil, (&shard.Command{Kind: shard.KindPut}).Append(nil))
	batch := func(declared uint64, present int) []byte {
		return append(binary.AppendUvarint(nil, declared), bytes.Repeat(command, present)...)
	}
	for name, tc := range map[string]struct {
		request []byte
		want    error
	}{
		"full":              {batch(coalesce.MaxCommands, coalesce.MaxCommands), nil},
		"too many commands": {batch(coalesce.MaxCommands+1, coalesce.MaxCommands+1), errMalformed},
		"no count":          {nil, errMalformed},
		"missing command":   {batch(2, 1), errMalformed},
		"truncated command": {append(batch(2, 1), command[:4]...), errMalformed},
		"malformed command": {appendBytes(batch(2, 1), []byte("short")), errMalformed},
	} {
		r := reader{rest: tc.request}
		if serveForwardMany(nil, &r); !errors.Is(r.done(), tc.want) {
			t.Errorf("%s: got %v, want %v", name, r.done(), tc.want)
		}
	}
}
