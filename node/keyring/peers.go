package keyring

import (
	"context"

	"github.com/latchkey-db/latchkey/router/peercall"
)

// These methods call Ring.Attest and Ring.Propose on another member. The caller then confirms the list of members with a read barrier.
var (
	attestMethod  = peercall.Node.Declare(120, "Attest", peercall.AnyNode, (*peercall.Wire).Bytes[[]byte], (*peercall.Wire).Bytes[[]byte])
	proposeMethod = peercall.Node.Declare(123, "ProposeKey", peercall.AnyNode, (*peercall.Wire).Bytes[[]byte], (*peercall.Wire).Bytes[[]byte])
)

// ServePeers serves the surveys of other members.
func (r *Ring) ServePeers(t *peercall.Table) {
	t.Serve(attestMethod, func(_ context.Context, nonce []byte) ([]byte, error) { return r.Attest(nonce), nil })
	t.Serve(proposeMethod, func(_ context.Context, publicKey []byte) ([]byte, error) { return r.Propose(publicKey) })
}
