//go:build !windows

package migrate

import "syscall"

// errRefused is the error of a refused connection.
const errRefused = syscall.ECONNREFUSED
