// Package mount is the contract between package api and the services that other packages mount on it. A
// mounted service shares the server's listeners, TLS, CORS, interceptors and error format.
//
// This package is not a public API.
package mount

import (
	"context"

	"google.golang.org/grpc"
)

// Service is a gRPC service together with its HTTP form.
type Service interface {
	// Register adds the service to a gRPC server. It is called once for each of the server's gRPC servers.
	Register(g grpc.ServiceRegistrar, host Host)
	// Routes returns the HTTP endpoints. Unless they are Local, they call the gRPC service through conn,
	// so that both forms pass the same checks.
	Routes(conn grpc.ClientConnInterface) []Route
}

// Host is the part of the server that a mounted service uses.
type Host interface {
	// RequireRoot returns a gRPC error if authentication is enabled and the caller lacks the root role.
	RequireRoot(ctx context.Context) error
	// RequireReadAll returns a gRPC error if authentication is enabled and the caller may not read every key.
	// It suffices for a call that changes nothing and shows no secret.
	RequireReadAll(ctx context.Context) error
	// WhileRoot returns a stream that sends only while the caller has the root role. The handler must pass the stream's
	// context to RequireRoot before it sends, and call done when it ends.
	WhileRoot(stream grpc.ServerStream) (_ grpc.ServerStream, done func())
	// Audit runs an administrative change and logs its caller, target and result.
	Audit(ctx context.Context, action, target string, change func() error) error
	// Status translates an error of a lower layer into etcd's. It keeps gRPC errors.
	Status(err error) error
}

// Route is a JSON endpoint.
type Route struct {
	// Path is relative to /api/v1/ and unique.
	Method, Path string
	// Request and Response are zero values of the bodies' types. Request is nil if there is no body.
	Request, Response any
	// Local marks a route that bounds its own work and makes no gRPC call. It must change nothing and show no secret.
	// The server calls Host.RequireReadAll for it, and serves it outside the budgets of calls and responses.
	Local bool
	// Serve handles a request. decode reads the body into a pointer to a Request. The context carries
	// the caller's credentials as outgoing metadata.
	Serve func(ctx context.Context, decode func(into any) error) (response any, err error)
}
