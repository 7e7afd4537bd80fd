package dev

import "syscall"

// ownProcessGroup keeps the console's Ctrl-C away from a node.
func ownProcessGroup() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}
