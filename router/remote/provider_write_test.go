package remote

import (
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// A malformed response must leave every outcome unknown. Otherwise a retry could apply a write twice.
func TestWriteListResponses(t *testing.T) {
	const ok = "\x00"
	applied, declined := nested(ok+"\x01"), nested(failed(raft.ErrWouldWait))
	unknown := [2]error{raft.ErrTimeout, raft.ErrTimeout}
	for name, tc := range map[string]struct {
		response string
		want     [2]error
	}{
		"one declined":  {ok + applied + declined, [2]error{nil, raft.ErrWouldWait}},
		"one stopped":   {ok + nested(failed(raft.ErrStopped)) + applied, [2]error{raft.ErrTimeout, nil}},
		"one malformed": {ok + nested(ok+"\x07\x04") + applied, [2]error{raft.ErrTimeout, nil}},
		"unknown type":  {ok + applied + nested(ok+"\x63"), [2]error{nil, raft.ErrTimeout}},
		"all rejected":  {failed(raft.ErrNotLeader), [2]error{raft.ErrNotLeader, raft.ErrNotLeader}},
		"empty":         {"", unknown},
		"too few":       {ok + declined, unknown},
	} {
		h := remoteProvider{mesh: fixedResponse(tc.response)}
		for i, o := range h.Write(t.Context(), make([]shard.Command, len(tc.want)), shard.NoWait) {
			if !errors.Is(o.Err, tc.want[i]) || (o.Result == nil) == (o.Err == nil) {
				t.Errorf("%s: write %d got %v and %v, want %v", name, i, o.Result, o.Err, tc.want[i])
			}
		}
	}
}
