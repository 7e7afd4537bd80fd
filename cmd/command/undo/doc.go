// Package undo returns the keys under a prefix to an earlier state, through etcd's API. See docs/design/undo.md.
package undo
