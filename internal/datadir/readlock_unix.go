//go:build unix

package datadir

import "syscall"

// readLock takes a shared lock on a file until it is closed. It conflicts with vfs.FS.Lock in another process.
func readLock(fd uintptr) error {
	return syscall.FcntlFlock(fd, syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_RDLCK})
}
