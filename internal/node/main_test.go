//go:build !race

package node

import (
	"flag"
	"testing"
)

func TestMain(m *testing.M) {
	// Nodes wait more than they work, and so more of them run side by side than there
	// are processors. Not so with the race detector: two tests keep a processor busy then.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	m.Run()
}
