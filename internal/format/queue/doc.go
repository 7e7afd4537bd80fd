// Package queue derives a lock's holders and waiters from its keys alone, so that servers and
// clients reach the same result. It does no I/O.
package queue
