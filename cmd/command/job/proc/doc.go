// Package proc finds and signals the descendants of a process through Linux's /proc. The watchdog uses it, so it must
// import only the lowest standard packages.
//
// This package is not a public API.
package proc
