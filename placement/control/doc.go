// Package control has the errors and the progress of an operator's requests to move, split and merge shards. The
// drivers in placement/internal return them, and the admin API translates them. It is not a public API.
package control
