// Package job runs a program and its descendants as one unit that cannot outlive the calling process.
//
// On Unix a job is a process group. A watchdog process kills the group if the caller dies or lets the
// job's deadline pass. The package relays signals and takes part in the terminal's job control. It reaps
// all children of the calling process, so a process can run only one job and no other children.
//
// On Windows a job is a job object, which the kernel terminates when the caller exits.
//
// This package is not a public API.
package job

import "time"

// pollInterval is how often a job checks for remaining processes that are not the caller's children.
const pollInterval = 50 * time.Millisecond
