package remote

import (
	"bytes"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// A malformed response must leave every outcome unknown. Otherwise a retry could apply a write twice.
func TestWriteManyResponses(t *testing.T) {
	put, err := appendWriteResult([]byte{codeOK}, new(pb.PutResponse))
	if err != nil {
		t.Fatal(err)
	}
	applied, declined := appendBytes(nil, put), appendBytes(nil, failedAnswer(raft.ErrWouldWait))
	ok := func(answers ...[]byte) []byte { return append([]byte{codeOK}, bytes.Join(answers, nil)...) }
	unknown := [2]error{raft.ErrTimeout, raft.ErrTimeout}
	for name, tc := range map[string]struct {
		response []byte
		want     [2]error
	}{
		"one declined":  {ok(applied, declined), [2]error{nil, raft.ErrWouldWait}},
		"one stopped":   {ok(appendBytes(nil, failedAnswer(raft.ErrStopped)), applied), [2]error{raft.ErrTimeout, nil}},
		"one malformed": {ok(applied, appendBytes(nil, []byte{codeOK, 99})), [2]error{nil, raft.ErrTimeout}},
		"all rejected":  {failedAnswer(raft.ErrNotLeader), [2]error{raft.ErrNotLeader, raft.ErrNotLeader}},
		"empty":         {nil, unknown},
		"too few":       {ok(declined), unknown},
	} {
		h := remoteProvider{shardCalls: shardCalls{client: client{mesh: fixedResponse(tc.response)}}}
		for i, o := range h.Write(t.Context(), make([]shard.Command, len(tc.want)), shard.NoWait) {
			if !errors.Is(o.Err, tc.want[i]) || (o.Result == nil) == (o.Err == nil) {
				t.Errorf("%s: write %d got %v and %v, want %v", name, i, o.Result, o.Err, tc.want[i])
			}
		}
	}
}
