//go:build integration

package cases

import (
	"fmt"
	"io"
	"math"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// profile returns one of the server's profiles. The server needs --enable-pprof.
func (s *served) profile(path string) string {
	s.T.Helper()
	r, err := http.Get("http://" + s.Addr + "/debug/pprof/" + path)
	if err != nil {
		s.T.Fatal(err)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	return string(harness.Must(s.T, body, err))
}

// numberIn returns the number that a pattern captures in a profile.
func (s *served) numberIn(profile, pattern string) int64 {
	s.T.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(profile)
	if m == nil {
		s.T.Fatalf("the profile has no %s", pattern)
	}
	n, err := strconv.ParseInt(m[1], 10, 64)
	return harness.Must(s.T, n, err)
}

func (s *served) goroutines() int64 {
	s.T.Helper()
	return s.numberIn(s.profile("goroutine?debug=1"), `goroutine profile: total (\d+)`)
}

// allocations returns the number of objects that the server has allocated since it started.
func (s *served) allocations() int64 {
	s.T.Helper()
	return s.numberIn(s.profile("heap?debug=1"), `# Mallocs = (\d+)`)
}

// heap returns the live bytes after a collection, without Pebble's memtables and block cache.
// Those are on the Go heap in a build without cgo, and grow to their configured sizes.
func (s *served) heap() int64 {
	s.T.Helper()
	s.profile("heap?debug=1&gc=1") // pools survive one collection
	profile := s.profile("heap?debug=1&gc=1")
	live := s.numberIn(profile, `# HeapAlloc = (\d+)`)
	_, samples, _ := strings.Cut(profile, "\n")
	for sample := range strings.SplitSeq(samples, "\n\n") {
		var objects, bytes float64
		if _, err := fmt.Sscanf(sample, "%f: %f", &objects, &bytes); err == nil && objects > 0 && pebbleMemory.MatchString(sample) {
			// The text format is not scaled by the probability that an object is sampled.
			live -= int64(bytes / -math.Expm1(-bytes/objects/sampleBytes))
		}
	}
	return live
}

// sampleBytes is the server's runtime.MemProfileRate.
const sampleBytes = 512 << 10

var pebbleMemory = regexp.MustCompile(`/pebble/v2/internal/(manual|cache)\.`)
