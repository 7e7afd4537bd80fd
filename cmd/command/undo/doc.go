// Package undo returns the keys under a prefix to an earlier state, through etcd's API. See docs/design/undo.md.
//
// This package is not a public API.
package undo
