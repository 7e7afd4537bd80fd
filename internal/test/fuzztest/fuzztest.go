// Package fuzztest holds the checks that the tests and fuzz targets of parsers share.
package fuzztest

import (
	"runtime/metrics"
	"testing"
)

const (
	// baseBytes allows for fixed buffers and for the fuzzing engine's own allocations.
	baseBytes = 16 << 20
	// bytesPerInputByte allows for decoded structures that are larger than their encoding.
	bytesPerInputByte = 1 << 10
)

// BoundAllocation fails the test if, from now until it ends, the process allocates more than an
// input of the given size justifies. It detects parsers that trust a length or a count.
func BoundAllocation(t *testing.T, inputBytes int) {
	t.Helper()
	before := allocated()
	t.Cleanup(func() {
		if n := allocated() - before; n > baseBytes+bytesPerInputByte*uint64(inputBytes) {
			t.Errorf("parsing %d bytes allocated %d bytes", inputBytes, n)
		}
	})
}

// Allocated returns how many bytes the process allocates while run runs.
func Allocated(run func()) int {
	before := allocated()
	run()
	return int(allocated() - before)
}

func allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
