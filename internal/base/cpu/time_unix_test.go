//go:build unix

package cpu

import (
	"runtime"
	"testing"
)

func TestRead(t *testing.T) {
	if r := Read(); r.Cores <= 0 || r.Cores > float64(runtime.GOMAXPROCS(0)) || Read().Used < r.Used {
		t.Errorf("got %+v", r)
	}
}
