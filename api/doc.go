// Package api serves etcd's v3 gRPC services, the lock API, their JSON forms, and the health and metrics endpoints.
//
// It admits calls, passes them to packages keyspace and lock, and maps their errors to etcd's codes and texts. DESIGN.md
// describes the path of a call. The package is not a public API.
package api
