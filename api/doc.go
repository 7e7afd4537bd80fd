// Package api serves etcd's v3 gRPC services, the lock API, their JSON forms, and the health and metrics endpoints.
//
// It authenticates, validates and admits requests, and maps errors to etcd's codes and texts. It does not know how keys
// are stored or sharded: [Config] supplies the backend. DESIGN.md describes the path of a call.
package api
