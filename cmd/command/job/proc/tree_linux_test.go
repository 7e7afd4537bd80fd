package proc

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

// family starts a child with a name that imitates the other fields of /proc/PID/stat, and a grandchild. Both exit with the test.
func family(t *testing.T) (child *exec.Cmd, grandchild int) {
	t.Helper()
	shell := filepath.Join(t.TempDir(), "a) T 1 1 (")
	if err := os.Symlink("/bin/sh", shell); err != nil {
		t.Fatal(err)
	}
	child = &exec.Cmd{Path: shell, Args: []string{"sh", "-c", `sh -c 'echo $$; read x'; exit`}}
	in, _ := child.StdinPipe()
	out, _ := child.StdoutPipe()
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { in.Close(); child.Wait() })
	if _, err := fmt.Fscan(out, &grandchild); err != nil {
		t.Fatal(err)
	}
	return child, grandchild
}

func TestDescendants(t *testing.T) {
	child, grandchild := family(t)
	spared, _ := family(t)
	for name, children := range map[string]func(int) []int{"default": lister(), "scan": scan()} {
		var got []int
		for _, p := range descendants(children, map[int]bool{spared.Process.Pid: true}) {
			got = append(got, p.ID)
		}
		if want := []int{child.Process.Pid, grandchild}; !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestSignalSparesAProcessThatReusesTheID(t *testing.T) {
	child, _ := family(t)
	current, _ := Find(child.Process.Pid)
	earlier := current
	earlier.start = "0"
	earlier.Signal(syscall.SIGKILL)
	current.Signal(syscall.SIGTERM)
	if state, _ := child.Process.Wait(); state.String() != "signal: terminated" {
		t.Errorf("the child ended with %v", state)
	}
}
