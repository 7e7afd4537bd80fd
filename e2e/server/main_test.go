//go:build integration

package server

import (
	"os"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	testenv.SetParallel(6)
	os.Exit(harness.Run(m))
}
