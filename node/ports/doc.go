// Package ports opens a node's listeners and loads their certificates. It closes the connections
// that a new CA file or revocation list no longer admits.
//
// It also serves metrics and health while the node starts, and checks certificates for --validate.
//
// This package is not a public API.
package ports
