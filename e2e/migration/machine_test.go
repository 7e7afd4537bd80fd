//go:build integration && soak && linux

package migration

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

func must(t *testing.T, err error) {
	t.Helper()
	harness.Must(t, 0, err)
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for began := time.Now(); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > 2*harness.LongWait {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// newCgroup returns an empty cgroup below the test's own.
func newCgroup(t *testing.T) *os.File {
	t.Helper()
	mounts, err := exec.CommandContext(t.Context(), "findmnt", "--noheadings", "--first-only", "--types", "cgroup2", "--output", "TARGET").Output()
	must(t, err)
	own, err := os.ReadFile("/proc/self/cgroup")
	must(t, err)
	_, path, _ := strings.Cut(string(own), "0::")
	dir, err := os.MkdirTemp(filepath.Join(strings.TrimSpace(string(mounts)), strings.TrimSpace(path)), "latchkey-machine-") //nolint:usetesting // it is a cgroup
	must(t, err)
	f, err := os.Open(dir)
	must(t, err)
	t.Cleanup(func() {
		var dirs []string
		must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err == nil && e.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		}))
		for _, path := range slices.Backward(dirs) {
			must(t, os.Remove(path))
		}
		must(t, f.Close())
	})
	return f
}

// bootMachine runs a real systemd in its own namespaces, on the test's network. testdata/ssh finds it by its file in machines.
func bootMachine(t *testing.T, machines, host string) {
	t.Helper()
	dir := filepath.Join(machines, host)
	cmd := exec.Command("testdata/boot", dir) //nolint:noctx // the cleanup kills it
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNS | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
		Pdeathsig:  syscall.SIGKILL, UseCgroupFD: true, CgroupFD: int(newCgroup(t).Fd()),
	}
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // which ends every process of the machine
		_ = cmd.Wait()
		if log, _ := os.ReadFile(filepath.Join(dir, "lib", "log")); t.Failed() {
			t.Logf("the services of %s printed:\n%s", host, log[max(len(log)-100_000, 0):])
		}
	})
	pid := strconv.Itoa(cmd.Process.Pid)
	must(t, os.WriteFile(dir+".pid", []byte(pid), 0o600))
	await(t, "systemd", func() bool {
		name, _ := os.ReadFile("/proc/" + pid + "/comm")
		_, err := os.Stat("/proc/" + pid + "/root/run/systemd/private")
		return string(name) == "systemd\n" && err == nil
	})
}
