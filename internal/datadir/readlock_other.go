//go:build !unix

package datadir

import "syscall"

// readLock fails, because only Unix has a lock that is compatible with vfs.FS.Lock.
func readLock(uintptr) error { return syscall.EROFS }
