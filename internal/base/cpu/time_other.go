//go:build !unix

package cpu

import "time"

func processTime() (_ time.Duration, ok bool) { return 0, false }
