// Package watchdog is the process that kills a job if the job's owner dies or lets the deadline pass.
//
// On Unix, a binary that imports this package becomes a watchdog if its first argument is Command. That happens in the
// package's init function, because initializing the server's other packages takes several times as long as starting a
// process. Go initializes a package soon after its imports, so this one must import only the lowest standard packages.
//
// Without another argument, the watchdog guards a process group, and reads each Order from its standard input.
// On Linux, a second argument is the file descriptor of a socket that carries each Message. The watchdog then starts
// the command itself, and guards all of its descendants.
//
// This package is not a public API.
package watchdog

// Command is the argument with which a job starts the calling binary again.
const Command = "lock-watchdog"
