//go:build !unix

package node

import (
	"os"
	"syscall"
)

// errAddressInUse is WSAEADDRINUSE.
const errAddressInUse = syscall.Errno(10048)

// checkAccess checks only that the file exists, because access control lists decide the rest.
func checkAccess(path string, _ uint32) error {
	_, err := os.Stat(path)
	return err
}

func ownerOf(string) (uid uint32, ok bool) { return 0, false }
