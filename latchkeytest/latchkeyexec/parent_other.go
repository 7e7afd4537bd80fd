//go:build !linux

package latchkeyexec

import "syscall"

func endWithParent() *syscall.SysProcAttr { return nil }
