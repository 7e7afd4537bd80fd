//go:build !unix

package node

import "math"

// fileLimit returns how many files the process may open.
func fileLimit() int64 { return math.MaxInt32 }
