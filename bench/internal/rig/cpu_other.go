//go:build !linux

package rig

import (
	"errors"
	"time"
)

// CPU fails, because only Linux is supported.
func CPU(int) (time.Duration, error) {
	return 0, errors.New("reading the CPU time of a process needs Linux")
}
