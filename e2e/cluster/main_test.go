//go:build integration

package cluster

import (
	"os"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/e2e/harness/seaweedfs"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	// Clusters wait more than they work, and so more of them run side by side than there
	// are processors.
	testenv.SetParallel(6)
	if err := seaweedfs.ExportCredentials(); err != nil {
		panic(err)
	}
	os.Exit(harness.Run(m))
}
