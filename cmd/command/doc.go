// Package command implements the subcommands of the latchkey binary: dev, lock, locks, snapshot
// and others. The server itself has no subcommand; package config parses its flags.
//
// This package is not a public API.
package command
