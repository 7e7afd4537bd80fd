//go:build !linux

package timing

import "time"

// WakeAfter does nothing, because the server raises its timer slack only on Linux.
func WakeAfter(time.Duration) {}
