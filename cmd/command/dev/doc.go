// Package dev runs a cluster on loopback for latchkey dev. Each node is a child process that runs the
// calling binary, and is restarted if it exits.
//
// No node outlives the caller. Run kills its nodes before it returns. If the caller dies first, each
// node sees the end of a pipe on its standard input, and exits.
//
// This package is not a public API.
package dev

// NodeCommand is the first argument with which Run starts the calling binary. The binary must then
// serve with the remaining arguments, and exit as soon as its standard input ends.
const NodeCommand = "dev-node"
