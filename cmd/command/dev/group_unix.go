//go:build unix

package dev

import "syscall"

// ownProcessGroup keeps the terminal's signals away from a node. If the parent dies, the kernel also
// resumes a frozen node in the orphaned group, so that it can exit.
func ownProcessGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
