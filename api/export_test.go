package api

import (
	"maps"
	"net/http"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/api/lockhttp"
	"github.com/latchkey-db/latchkey/api/mount"
)

// Route is an HTTP route. Request is the zero value of its body, or nil.
type Route struct {
	Method, Path string
	Request      any
}

// Surface returns the names of the gRPC services of a server with a mounted service, and its HTTP routes.
func Surface(t *testing.T, mounted mount.Service) (services []string, routes []Route) {
	t.Helper()
	s := start(t, func(c *setup) { c.Mounts = []mount.Service{mounted} }).server
	again := &Server{config: s.config, gateway: s.gateway}
	again.config.Metrics = prometheus.NewRegistry()
	table, _, err := again.routes()
	check(t, err)
	for _, path := range slices.Sorted(maps.Keys(table)) {
		routes = append(routes, Route{Method: http.MethodGet, Path: path})
	}
	v1 := lockhttp.New(nil, nil)
	v1.Mount(mounted.Routes(nil), nil)
	for _, e := range v1.Endpoints {
		routes = append(routes, Route{e.Method, e.Path, e.Request})
	}
	return slices.Sorted(maps.Keys(s.grpc.GetServiceInfo())), routes
}
