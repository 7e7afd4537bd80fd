//go:build unix && !linux

package job

import (
	"os"
	"syscall"
)

func adopt(*syscall.SysProcAttr) {}

func executable() (string, error) { return os.Executable() }
