//go:build unix

package watchdog

import (
	"os"
	"syscall"
)

// Shell runs a script that has no #! line.
const Shell = "/bin/sh"

// ScriptArgs returns the arguments with which Shell runs the script at path, as execvp(3) does.
func ScriptArgs(path string, args []string) []string {
	return append([]string{Shell, "--", path}, args[1:]...)
}

// Relayed are the signals that a job's owner passes on to the job. The watchdog survives them, because a service
// manager signals every process of a service.
var Relayed = []os.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM,
	syscall.SIGWINCH, syscall.SIGTSTP,
}

// Ends reports whether a signal conventionally asks a process to exit.
func Ends(s syscall.Signal) bool {
	return s == syscall.SIGTERM || s == syscall.SIGINT || s == syscall.SIGHUP || s == syscall.SIGQUIT
}
