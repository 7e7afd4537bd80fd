package join

import (
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/system"
)

// The texts are those that released members send.
func TestDecodeRefusal(t *testing.T) {
	const first = "it is one of the cluster's first members: start it with --initial-cluster-state=new"
	for text, want := range map[string]bool{first: true, "peer: the node is not admitted: " + first: true, "another reason": false} {
		refused := &peer.RefusedError{Text: text}
		err := decodeRefusal(refused)
		if got := errors.Is(err, system.ErrFirstMember); got != want {
			t.Errorf("%q matches ErrFirstMember: %t, want %t", text, got, want)
		}
		if !errors.Is(err, refused) || err.Error() != refused.Error() {
			t.Errorf("got %v, want the refusal %v", err, refused)
		}
	}
}

func TestAdmittedNodeHasOneLogShard(t *testing.T) {
	if got := new(admission).identity().LogShards; got != 1 {
		t.Errorf("got %d log shards, want 1", got)
	}
}
