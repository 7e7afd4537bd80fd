// Package server tests the server process: flags, output, exit codes, durability and
// resource use.
package server
