package api

import (
	"context"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/api/apierr"
	"github.com/latchkey-db/latchkey/internal/api/mount"
)

// host implements mount.Host.
type host struct {
	gate     *gate
	requests *requestLog
}

// RequireRoot checks the caller against the newest users and roles.
func (h host) RequireRoot(ctx context.Context) error { return h.gate.require(ctx, needRoot) }

// Audit runs a change and writes its audit record.
func (h host) Audit(ctx context.Context, action, target string, change func() error) error {
	return h.requests.audit(ctx, action, target, nil, change)
}

// Status translates an error of a lower layer.
func (host) Status(err error) error { return apierr.Status(err) }

// mount adds the routes of a mounted service.
func (a *locksAPI) mount(routes []mount.Route, g *gate) {
	for _, route := range routes {
		a.endpoints = append(a.endpoints, endpoint{
			method: route.Method, path: locksPath + route.Path, request: route.Request, response: route.Response, code: mountedCode,
			serve: func(w http.ResponseWriter, r *http.Request, _ string) (int, any, error) {
				if route.Local {
					caller, _ := metadata.FromOutgoingContext(r.Context())
					if err := g.require(metadata.NewIncomingContext(r.Context(), caller), needRoot); err != nil {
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
