package peercall_test

import (
	"context"
	"fmt"

	"github.com/latchkey-db/latchkey/internal/test/peertest"
	"github.com/latchkey-db/latchkey/router/peercall"
)

type queue struct {
	name    string
	waiters int
}

// longestMethod asks a node for its longest queues, up to a limit.
var longestMethod = peercall.Node.Declare(199, "Longest", peercall.AnyNode, (*peercall.Wire).Int[int],
	func(w *peercall.Wire, queues *[]queue) {
		w.List(queues, func(w *peercall.Wire, q *queue) {
			w.Nested(func() { // a later version can append fields
				w.Bytes(&q.name)
				w.Int(&q.waiters)
			})
		})
	})

func Example() {
	// A node has one table, member.Member.Calls, which it passes to the ServePeers methods of its parts.
	var calls peercall.Table
	calls.Serve(longestMethod, func(_ context.Context, limit int) ([]queue, error) {
		return []queue{{"a", 7}, {"b", 3}, {"c", 1}}[:limit], nil
	})

	// A node's mesh is member.Member.Network.
	mesh := peertest.Mesh(func(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
		return calls.Handle(ctx, request), nil
	})
	fmt.Println(longestMethod.Call(context.Background(), mesh, 2, 2))
	// Output: [{a 7} {b 3}] <nil>
}
