package lockhttp

import (
	"context"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/mount"
)

// Mount adds the routes of a mounted service. requireReadAll authorizes the callers of its Local routes.
func (h *Handler) Mount(routes []mount.Route, requireReadAll func(context.Context) error) {
	for _, route := range routes {
		h.Endpoints = append(h.Endpoints, Endpoint{
			Method: route.Method, Path: Prefix + route.Path, Request: route.Request, Response: route.Response, code: mountedCode,
			serve: func(w http.ResponseWriter, r *http.Request, _ string) (int, any, error) {
				if route.Local {
					caller, _ := metadata.FromOutgoingContext(r.Context())
					if err := requireReadAll(metadata.NewIncomingContext(r.Context(), caller)); err != nil {
						return 0, nil, err
					}
				}
				response, err := route.Serve(r.Context(), func(into any) error { return decodeBody(w, r, into) })
				return http.StatusOK, response, err
			},
		})
	}
}

// mountedCode is apierr.HTTPStatus for mounted services. Their failed preconditions are conflicts with the cluster's
// state, whereas the lock API's mean that the caller does not own a lock.
func mountedCode(err error) int {
	code := apierr.HTTPStatus(err)
	if code == http.StatusUnauthorized {
		return code
	}
	switch status.Code(err) {
	case codes.NotFound:
		return http.StatusNotFound
	case codes.AlreadyExists, codes.FailedPrecondition:
		return http.StatusConflict
	default:
		return code
	}
}
