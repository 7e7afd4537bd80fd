// Package testenv gives randomized tests their seeds and sizes. Both depend on the test
// tier, which docs/design/testing.md describes.
package testenv

import (
	"flag"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"strconv"
	"sync"
	"testing"

	"pgregory.net/rapid"

	"github.com/latchkey-db/latchkey/internal/base/invariant"
)

// SeedVariable is the environment variable that overrides the seed of every randomized test.
const SeedVariable = "LATCHKEY_TEST_SEED"

// fixedSeed is the seed outside soak runs.
const fixedSeed = 1

// processSeed is shared by all tests of a process, so that one value replays any of them.
var processSeed = sync.OnceValues(func() (uint64, error) {
	switch text := os.Getenv(SeedVariable); {
	case text != "":
		return strconv.ParseUint(text, 10, 64)
	case Soak:
		return rand.Uint64(), nil
	default:
		return fixedSeed, nil
	}
})

// Seed logs and returns the seed for a randomized test: the value of SeedVariable if it is
// set, a fresh seed in a soak run, and a fixed one otherwise.
func Seed(tb testing.TB) uint64 {
	tb.Helper()
	seed, err := processSeed()
	if err != nil {
		tb.Fatalf("%s must be an unsigned integer: %v", SeedVariable, err)
	}
	tb.Logf("replay with %s=%d and the same build tags", SeedVariable, seed)
	return seed
}

// Sized returns full in a soak run and small otherwise.
func Sized[T any](small, full T) T {
	if Soak {
		return full
	}
	return small
}

// SetParallel lets n parallel tests run at once, instead of one per processor, which suits tests that mostly wait.
// Call it from TestMain. An explicit -parallel flag takes precedence.
func SetParallel(n int) {
	if err := flag.Set("test.parallel", strconv.Itoa(n)); err != nil {
		invariant.Violated("SetParallel was called outside a test binary: %v", err)
	}
}

// CollectLess trades memory for time in tests that allocate much and measure no memory. Call it from TestMain.
func CollectLess() { debug.SetGCPercent(400) }

var configureRapid sync.Once

// Check runs a rapid property test with the tier's seed and number of cases. Explicit
// -rapid.seed and -rapid.checks flags take precedence. The seed replays a failure, so rapid
// writes no failure file into the source tree.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	seed := Seed(t)
	configureRapid.Do(func() {
		// rapid treats seed 0 as a request for a random seed.
		values := map[string]uint64{"rapid.seed": max(seed, 1), "rapid.checks": Sized[uint64](100, 2000), "rapid.nofailfile": 1}
		flag.Visit(func(f *flag.Flag) { delete(values, f.Name) })
		for name, value := range values {
			if err := flag.Set(name, strconv.FormatUint(value, 10)); err != nil {
				t.Fatal(err)
			}
		}
	})
	rapid.Check(t, property)
}
