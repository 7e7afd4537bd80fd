package node

import (
	"os"
	"syscall"
	"testing"
)

// What is told of open files is true.
func TestMetricsOfFiles(t *testing.T) {
	n := newMeasuredNode(t)
	var limit syscall.Rlimit
	n.must(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	before := n.values()
	var open []*os.File
	const more = 50
	for range more {
		f, err := os.Open(os.DevNull)
		n.must(err)
		open = append(open, f)
	}
	// The node opens and closes a few by itself.
	if after := n.values(); after["os_fd_used"]-before["os_fd_used"] < more/2 || before["os_fd_limit"] != float64(limit.Cur) {
		t.Errorf("%v open files of %v, before %d more %v; the limit is %d",
			after["os_fd_used"], after["os_fd_limit"], more, before["os_fd_used"], limit.Cur)
	}
	for _, f := range open {
		n.must(f.Close())
	}
}
