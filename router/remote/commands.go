package remote

import (
	"github.com/latchkey-db/latchkey/router/coalesce"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// On the wire, the method's number is a write's shard.WaitMode: a request with one command may wait, and one with a list may not.

func commandFields(w *peercall.Wire, c *shard.Command) {
	w.Encoded(c, func(dst []byte, c shard.Command) []byte { return c.Append(dst) }, shard.CutCommand)
}

func commandsFields(w *peercall.Wire, commands *[]shard.Command) {
	const perCommand = 32 // its length, ID, term and kind
	size := 0
	for i := range *commands {
		size += len((*commands)[i].Request) + perCommand
	}
	w.Grow(size)
	w.ListUpTo(commands, coalesce.MaxCommands, func(w *peercall.Wire, c *shard.Command) {
		w.Nested(func() { commandFields(w, c) })
	})
}
