//go:build integration

package clients

import (
	"os"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	if role := os.Getenv(workerEnv); role != "" {
		os.Exit(work(role))
	}
	if addr := os.Getenv(holderEnv); addr != "" {
		os.Exit(holdLock(addr))
	}
	testenv.SetParallel(6)
	os.Exit(harness.Run(m))
}
