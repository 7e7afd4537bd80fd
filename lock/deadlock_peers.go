package lock

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/deadlock"
	"github.com/latchkey-db/latchkey/router/peercall"
)

// waitsMethod calls Service.Waits on another node, which alone knows its waiters.
var waitsMethod = peercall.Node.Declare(41, "Waits", peercall.AnyNode,
	func(w *peercall.Wire, clients *[]string) { w.List(clients, (*peercall.Wire).Bytes) },
	func(w *peercall.Wire, waits *[]deadlock.Wait) { w.List(waits, waitFields) })

// ServePeers serves the deadlock searches of other nodes.
func (s *Service) ServePeers(t *peercall.Table) {
	t.Serve(waitsMethod, func(_ context.Context, clients []string) ([]deadlock.Wait, error) { return s.Waits(clients), nil })
}

func waitFields(w *peercall.Wire, wait *deadlock.Wait) {
	w.Nested(func() {
		w.Bytes(&wait.Key)
		w.Int(&wait.Created)
		w.Bytes(&wait.Client)
		w.Bytes(&wait.Lock)
		w.Int(&wait.Room)
		w.List(&wait.Calls, (*peercall.Wire).Bytes)
		w.List(&wait.Before, beforeFields)
	})
}

func beforeFields(w *peercall.Wire, b *deadlock.Before) {
	w.Nested(func() {
		w.Bytes(&b.Key)
		w.Int(&b.Created)
		w.Bytes(&b.Client)
		w.Int(&b.Permits)
	})
}
