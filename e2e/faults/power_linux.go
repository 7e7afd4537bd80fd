package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH.
const (
	ext4Shutdown   = 0x8004587d
	ext4NoLogFlush = 2
)

// shutDownExt4 stops the file system at a mount point without writing its cache or its journal.
func shutDownExt4(mount string) (err error) {
	f, err := os.Open(mount)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	var own, parent unix.Stat_t
	if err := errors.Join(unix.Fstat(int(f.Fd()), &own), unix.Stat(filepath.Dir(mount), &parent)); err != nil {
		return err
	}
	// On an ordinary directory the call would stop the machine's own file system.
	if own.Dev == parent.Dev {
		return fmt.Errorf("%s is not a mount point", mount)
	}
	return unix.IoctlSetPointerInt(int(f.Fd()), ext4Shutdown, ext4NoLogFlush)
}
