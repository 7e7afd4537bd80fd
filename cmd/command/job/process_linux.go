package job

import (
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// self is the running binary.
const self = "/proc/self/exe"

// adopt ties the program to the calling process. The program dies with the caller even if the watchdog
// is killed too. Its orphans become the caller's children, because a container's init may never reap them.
func adopt(attr *syscall.SysProcAttr) {
	attr.Pdeathsig = syscall.SIGKILL
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // otherwise init reaps them
}

// executable returns a path to the running binary that survives an upgrade of the file.
func executable() (string, error) {
	if _, err := os.Stat(self); err != nil {
		return exec.LookPath(os.Args[0])
	}
	return self, nil
}
