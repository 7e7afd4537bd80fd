//go:build integration

package differential

import (
	"os"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	testenv.SetParallel(4)
	os.Exit(harness.Run(m))
}
