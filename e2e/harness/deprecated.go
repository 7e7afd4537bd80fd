package harness

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// Seed returns the seed for one round of a random test.
//
// Deprecated: The tests of this module use internal/test/testenv.
func Seed(tb testing.TB, _ string, round int) uint64 {
	tb.Helper()
	return testenv.Seed(tb) + uint64(round)
}

// Sized returns full in a soak run and small otherwise.
//
// Deprecated: The tests of this module use internal/test/testenv.
func Sized(small, full int) int { return testenv.Sized(small, full) }
