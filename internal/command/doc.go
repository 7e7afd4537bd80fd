// Package command implements the subcommands of the latchkey binary: lock, locks, snapshot, recover
// and completion. The server itself has no subcommand; package config parses its flags.
package command
