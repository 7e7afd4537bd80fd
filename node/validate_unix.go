//go:build unix

package node

import (
	"io/fs"
	"os"
	"syscall"
)

const errAddressInUse = syscall.EADDRINUSE

// checkAccess checks the user's permissions without opening the file. It also detects a read-only file system.
func checkAccess(path string, permissions uint32) error {
	if err := syscall.Access(path, permissions); err != nil {
		return &fs.PathError{Op: "access", Path: path, Err: err}
	}
	return nil
}

// ownerOf returns the user ID of a file's owner.
func ownerOf(path string) (uid uint32, ok bool) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, false
	}
	return stat.Uid, true
}
