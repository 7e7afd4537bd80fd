// Package histories checks concurrent client histories for linearizability across server
// crashes.
package histories
