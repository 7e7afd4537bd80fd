//go:build !race

package node

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	// Nodes wait more than they work, and so more of them run side by side than there
	// are processors. Not so with the race detector: two tests keep a processor busy then.
	testenv.SetParallel(8)
	m.Run()
}
