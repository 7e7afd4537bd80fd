package mvcc

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// maxSteps limits the calls of Next before the iterator falls back to a seek, which costs as much as ten of them.
const maxSteps = 8

// forward moves an iterator to storage keys in ascending order. The next target is usually only a few old versions
// away, so it tries Next before it seeks.
type forward struct {
	*pebble.Iterator
	// steps is how many times to call Next before seeking. It halves whenever that many calls fail to reach the target.
	steps int
}

func newForward(iter *pebble.Iterator) forward { return forward{Iterator: iter, steps: maxSteps} }

// to moves to the first entry at or after target, which must not precede the current position. It
// returns false at the end or on an error.
func (f *forward) to(target []byte) bool {
	if !f.Valid() {
		return f.SeekGE(target)
	}
	for n := 0; ; n++ {
		if bytes.Compare(f.Key(), target) >= 0 {
			f.steps = maxSteps
			return true
		}
		if n == f.steps {
			f.steps = max(1, f.steps/2)
			return f.SeekGE(target)
		}
		if !f.Next() {
			return false
		}
	}
}
