package rig

import (
	"math"
	"os"
	"testing"
)

func TestCPU(t *testing.T) {
	if used, err := CPU(os.Getpid()); err != nil || used <= 0 {
		t.Errorf("this process has used %v, %v", used, err)
	}
	// Linux's IDs are below 1<<22, and it would take 0 for this process.
	for _, pid := range []int{0, math.MaxInt32 >> 4} {
		if used, err := CPU(pid); err == nil {
			t.Errorf("process %d has used %v", pid, used)
		}
	}
}
