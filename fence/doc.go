// Package fence lets a resource reject writes from a client that has lost its lock without noticing.
//
// A paused process or a delayed request can write after the lock has passed to another client. Only
// the resource can prevent that. Every grant has a fencing token, which increases from holder to
// holder. The holder sends it with each write, and the resource rejects a token lower than the highest
// it has seen.
//
// The package is for exclusive locks. Concurrent holders of a shared lock or a semaphore have
// different tokens, so it would reject all but the newest. See docs/develop/fencing.md for alternatives.
//
// Guard checks tokens in memory, Handler in HTTP servers and package fencegrpc in gRPC servers.
// Packages fencesql and fencepgx check them inside a PostgreSQL transaction.
package fence
