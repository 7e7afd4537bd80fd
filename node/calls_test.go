//go:build integration

package node

import (
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/peercall"
)

// A method without a handler would look like a node that is still starting.
func TestStartedNodeServesEveryPeerCall(t *testing.T) {
	c := newCluster(t, 1)
	c.start(c.machines...)
	for number := range 256 {
		m, declared := peercall.Lookup(byte(number))
		if !declared || m.Name == "Query" { // a query arrives only inside another method
			continue
		}
		// A handler rejects the request if its method has fields.
		err := peercall.ErrorOf(c.machines[0].node.member.Calls.Handle(t.Context(), []byte{m.Number}))
		if errors.Is(err, raft.ErrStopped) || errors.Is(err, raft.ErrNotLeader) {
			t.Errorf("method %d, %s, has no handler: serve it in its package's ServePeers", number, m.Name)
		}
	}
}
