// Package restore builds the initial state of a new cluster's replicas from a backup. Every
// node derives the same state from the same backup.
//
// This package is not a public API.
package restore
