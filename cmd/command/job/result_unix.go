//go:build unix

package job

import (
	"errors"
	"syscall"
)

var errLate = errors.New("the deadline passed before the command started")

func resultOf(status syscall.WaitStatus) Result {
	if status.Signaled() {
		return Result{Code: 128 + int(status.Signal()), Signal: status.Signal()}
	}
	return Result{Code: status.ExitStatus()}
}
