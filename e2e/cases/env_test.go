//go:build integration

package cases

import (
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// served is a server with the calls that only cases make.
type served struct{ *harness.Served }

// serve starts a server on an empty directory.
func serve(tb testing.TB, args ...string) *served {
	tb.Helper()
	return &served{harness.Serve(tb, args...)}
}
