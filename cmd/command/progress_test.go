package command

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// slowMove reports the start of a move, and its end seven seconds later.
type slowMove struct {
	latchkeyv1.PlacementClient
	grpc.ClientStream

	started bool
}

func (*slowMove) ListShards(context.Context, *latchkeyv1.ListShardsRequest, ...grpc.CallOption) (*latchkeyv1.ListShardsResponse, error) {
	return new(latchkeyv1.ListShardsResponse), nil
}

func (m *slowMove) MoveReplica(context.Context, *latchkeyv1.MoveReplicaRequest, ...grpc.CallOption) (grpc.ServerStreamingClient[latchkeyv1.MoveProgress], error) {
	return m, nil
}

func (m *slowMove) Recv() (*latchkeyv1.MoveProgress, error) {
	if !m.started {
		m.started = true
		return new(latchkeyv1.MoveProgress), nil
	}
	time.Sleep(7 * time.Second)
	return &latchkeyv1.MoveProgress{Result: new(latchkeyv1.ListShardsResponse)}, nil
}

func TestALongStepIsRepeatedWithItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shown strings.Builder
		sh := &sharder{
			endpoints: "a", commandTimeout: time.Second, calls: new(slowMove),
			notes: Streams{Out: io.Discard, Err: &shown}.synchronized().Err, moved: latchkeyv1.MoveReplicaRequest{Shard: 3, From: "a", To: "b"},
		}
		const step = "moving shard 3 from a to b\n"
		if _, err := sh.move(t.Context()); err != nil || shown.String() != step+"4s: "+step+"6s: "+step {
			t.Errorf("got %q, %v", shown.String(), err)
		}
	})
}
