package lock

import "github.com/latchkey-db/latchkey/internal/format/queue"

// Aliases of the types that describe a queue entry, for this package's callers.
type (
	// Mode is queue.Mode.
	Mode = queue.Mode
	// Entry is queue.Entry.
	Entry = queue.Entry
	// Epoch is queue.Epoch.
	Epoch = queue.Epoch
)

// The modes of a queue entry.
const (
	Exclusive = queue.Exclusive
	Shared    = queue.Shared
)
