//go:build cgo && !race

package main

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// onOtherThread runs fn on a thread other than the main one.
func onOtherThread(fn func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		if syscall.Gettid() == os.Getpid() {
			onOtherThread(fn)
		} else {
			fn()
		}
	}()
	<-done
}

func TestThreadsShareOneMallocArena(t *testing.T) {
	const blocks, size = 1024, 16 << 10
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), CacheSize: 4 * blocks * size, DisableAutomaticCompactions: true})
	check(err)
	defer db.Close()
	for i := range blocks {
		check(db.Set(fmt.Append(nil, i), make([]byte, size), pebble.NoSync))
	}
	check(db.Flush())
	iter, err := db.NewIter(nil)
	check(err)
	onOtherThread(func() {
		for iter.First(); iter.Valid(); {
			iter.Next()
		}
	})
	check(iter.Close())

	// Only the main arena grows the mapping [heap].
	maps, err := os.ReadFile("/proc/self/maps")
	check(err)
	var heap uint64
	for line := range strings.Lines(string(maps)) {
		if strings.HasSuffix(line, "[heap]\n") {
			var from, to uint64
			_, err = fmt.Sscanf(line, "%x-%x", &from, &to)
			check(err)
			heap += to - from
		}
	}
	applies := strings.Contains(string(maps), "libc.so.6") && os.Getenv("MALLOC_ARENA_MAX") == ""
	if applies && heap < blocks*size {
		t.Errorf("the main arena has %d bytes, but the block cache has %d", heap, blocks*size)
	}
}
