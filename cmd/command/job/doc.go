// Package job runs a program and its descendants as one unit that cannot outlive the calling process.
//
// On Linux a job is every descendant of a watchdog process, which kills them if the caller dies or lets the job's
// deadline pass. The program stays in the caller's process group. docs/design/lock-command.md describes the protocol.
//
// On other Unix systems, and on Linux without /proc, a job is a process group that a watchdog guards in the same way.
// The package then takes part in the terminal's job control.
//
// On Unix the package relays signals, and reaps all children of the calling process. So a process can run only one job
// and no other children.
//
// On Windows a job is a job object, which the kernel terminates when the caller exits.
//
// This package is not a public API.
package job
