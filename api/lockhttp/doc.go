// Package lockhttp serves the HTTP lock API and the routes of mounted services under /api/v1. It translates JSON requests
// into calls of the gRPC services, which authenticate and admit them. api/openapi/locks.yaml describes the routes.
// tools/jsongen generates the bodies that bodies.yaml lists from their protobuf messages.
//
// This package is not a public API.
package lockhttp
