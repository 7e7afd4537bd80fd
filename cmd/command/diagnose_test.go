package command

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// noQuorum is a cluster whose nodes list only stale shards.
type noQuorum struct{ latchkeyv1.PlacementClient }

func (noQuorum) ListShards(context.Context, *latchkeyv1.ListShardsRequest, ...grpc.CallOption) (*latchkeyv1.ListShardsResponse, error) {
	return &latchkeyv1.ListShardsResponse{Stale: true}, nil
}

func TestChangeWithoutAQuorumIsExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sh := &sharder{endpoints: "a,b,c,d,e,f,g", commandTimeout: 5 * time.Second, calls: noQuorum{}}
		attempts := 0
		change := func(failure error) error {
			_, err := sh.once(t.Context(), "", func() (*struct{}, error) {
				attempts++
				time.Sleep(7 * time.Second)
				return nil, failure
			})
			return explainShardError(err)
		}
		if err := change(rpctypes.ErrGRPCNoLeader); attempts != 1 || !strings.Contains(err.Error(), "has no quorum") {
			t.Errorf("after %d attempts: %v", attempts, err)
		}
		if err := change(status.Error(codes.DeadlineExceeded, "")); !errors.Is(err, errNoAnswer) || !strings.Contains(err.Error(), "outcome is unknown") {
			t.Errorf("a timeout is not diagnosed: %v", err)
		}
	})
}

func TestRemovalNamesTheQuorumBeforeTheFactor(t *testing.T) {
	list := &memberList{Stale: true, ReplicationFactor: 3, Members: []*latchkeyv1.Member{{Id: 1}, {Id: 2}, {Id: 3}}}
	if err := new(memberAdmin).removeAll(t.Context(), list, list.GetMembers()[:1]); !errors.Is(err, errNoQuorum) {
		t.Errorf("got %v", err)
	}
}

func TestLackOfSpaceIsExplained(t *testing.T) {
	for _, err := range []error{rpctypes.ErrNoSpace, rpctypes.ErrGRPCNoSpace} {
		if lines := diagnose(t.Context(), err); len(lines) != 1 || !strings.Contains(lines[0], "disk") {
			t.Errorf("%v: %q", err, lines)
		}
	}
}
