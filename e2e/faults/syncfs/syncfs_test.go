//go:build integration

package syncfs

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
)

// openBelow returns how many files below a directory this process has open.
func openBelow(t *testing.T, dir string) (n int) {
	t.Helper()
	fds, err := filepath.Glob("/proc/self/fd/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, fd := range fds {
		if target, _ := os.Readlink(fd); strings.HasPrefix(target, dir) {
			n++
		}
	}
	return n
}

// The kernel releases a killed process's files asynchronously, and drops the releases that an unmount overtakes.
// A file that stayed open would keep the disk below from being unmounted.
func TestUnmountLeavesNoFileOpen(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // finalizers would hide a leak
	dir, at := t.TempDir(), t.TempDir()
	for round := range 10 {
		f, err := Mount(dir, at)
		if err != nil {
			t.Fatal(err)
		}
		user := exec.Command("bash", "-c", `for i in {1..200}; do exec {fd}>"$0/$i" {fd}<"$0"; done; echo; read`, at)
		in, _ := user.StdinPipe()
		out, _ := user.StdoutPipe()
		if err := user.Start(); err != nil {
			t.Fatal(err)
		}
		_, err = bufio.NewReader(out).ReadString('\n')
		user.Process.Kill()
		user.Wait()
		in.Close()
		if unmounted := f.Unmount(); err != nil || unmounted != nil {
			t.Fatal(err, unmounted)
		}
		if n := openBelow(t, dir); n > 0 {
			t.Fatalf("round %d: %d files are still open", round, n)
		}
	}
}

func TestChildrenDoNotInheritTheConnection(t *testing.T) {
	f, err := Mount(t.TempDir(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	files, err := exec.Command("ls", "-l", "/proc/self/fd").Output()
	if err != nil || strings.Contains(string(files), "/dev/fuse") {
		t.Errorf("want a child without /dev/fuse, got the error %v and the files:\n%s", err, files)
	}
	if err := f.Unmount(); err != nil {
		t.Error(err)
	}
}
