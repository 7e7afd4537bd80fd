package main

import (
	"net"
	"os"
	"syscall"
	"testing"
)

// unprivileged makes the process an ordinary user until the test ends, and returns a directory of that user.
func unprivileged(t *testing.T) string {
	t.Helper()
	if os.Geteuid() == 0 {
		const nobody = 65534
		must(t, syscall.Setresuid(nobody, nobody, 0))
		t.Cleanup(func() { must(t, syscall.Setresuid(0, 0, 0)) })
	}
	dir, err := os.MkdirTemp("/tmp", "validate") //nolint:usetesting // TMPDIR may be closed to this user
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	return dir
}

func TestValidateChecksPermissions(t *testing.T) {
	dir := unprivileged(t)
	_, stop := startNode(t, nodeFlags(dir))
	stop()
	must(t, os.Mkdir(dir+"/lost+found", 0))
	validates(t, nodeFlags(dir), nil, 0, "warnings: 0")

	must(t, os.Mkdir(dir+"/closed", 0o500))
	validates(t, nodeFlags(dir), nil, 0, "warning: access "+dir+"/closed")
	validates(t, nodeFlags(dir+"/closed/new/data"), nil, exitFailed, "access "+dir+"/closed: permission denied")

	must(t, os.Chmod(dir+"/state/db/LOCK", 0o400))
	validates(t, nodeFlags(dir), nil, exitFailed, "error: access "+dir+"/state/db/LOCK: permission denied")
}

func TestValidateKeepsTheOldServersSocket(t *testing.T) {
	socket := unprivileged(t) + "/socket"
	l, err := net.Listen("unix", socket)
	must(t, err)
	defer l.Close()
	validates(t, nodeFlags(socket+".data", "--listen-metrics-urls=unix://"+socket), nil, 0)
	conn, err := net.Dial("unix", socket)
	must(t, err)
	must(t, conn.Close())
}
