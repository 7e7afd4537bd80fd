package api

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// inProcess is a gRPC client connection that calls the unary methods of registered services directly, on the goroutine
// of the HTTP request. Streams and other services use the embedded connection.
type inProcess struct {
	grpc.ClientConnInterface

	steps   *interceptors
	methods map[string]method
}

// method is a unary method with its service.
type method struct {
	service any
	handler grpc.MethodHandler
}

var _ grpc.ServiceRegistrar = (*inProcess)(nil)

func newInProcess(conn grpc.ClientConnInterface, steps *interceptors) *inProcess {
	return &inProcess{ClientConnInterface: conn, steps: steps, methods: make(map[string]method)}
}

// RegisterService adds a service.
func (c *inProcess) RegisterService(d *grpc.ServiceDesc, service any) {
	for _, m := range d.Methods {
		c.methods["/"+d.ServiceName+"/"+m.MethodName] = method{service, m.Handler}
	}
}

// Invoke makes a unary call. Like a real connection, it copies the request and the response, and returns status errors.
func (c *inProcess) Invoke(ctx context.Context, name string, request, response any, o ...grpc.CallOption) error {
	m, ok := c.methods[name]
	if !ok {
		return c.ClientConnInterface.Invoke(ctx, name, request, response, o...)
	}
	sent, _ := metadata.FromOutgoingContext(ctx)
	resp, err := m.handler(m.service, metadata.NewIncomingContext(ctx, sent), func(into any) error {
		return copyMessage(into, request)
	}, c.steps.unary)
	if err == nil {
		err = copyMessage(response, resp)
	}
	if _, ok := status.FromError(err); !ok {
		err = status.FromContextError(err).Err()
	}
	return err
}

func copyMessage(into, from any) error {
	dst, ok := into.(proto.Message)
	src, ok2 := from.(proto.Message)
	if !ok || !ok2 {
		return fmt.Errorf("copy %T to %T: not protobuf messages", from, into)
	}
	proto.Merge(dst, src)
	return nil
}
