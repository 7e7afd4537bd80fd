package lockhttp

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
	"github.com/latchkey-db/latchkey/lock"
)

const (
	// Prefix is the path prefix of the HTTP lock API and the admin APIs.
	Prefix = "/api/v1/"
	// lockPath and watchPath are the routes that get and watch a lock.
	lockPath, watchPath = Prefix + "locks/{lock_key}", Prefix + "locks/{lock_key}/watch"
	// maxBody bounds a request body in bytes. It fits 64 fully escaped lock names and all other fields.
	maxBody = 512 << 10
)

// Handler serves the Locks service and the mounted services by HTTP, as calls of the gRPC services.
type Handler struct {
	// Endpoints are the routes. Callers must not change them.
	Endpoints []Endpoint

	calls  latchkeyv1.LocksClient
	expiry latchkeyv1.ExpiriesClient
	failed func(context.Context, http.Header)
}

// Endpoint is one route under /api/v1.
type Endpoint struct {
	Method, Path string
	// query lists the allowed query parameters.
	query []string
	// Request and Response are values of the body types. Request is nil if the route takes no body.
	Request, Response any
	// serve handles a request; name is the lock name in the path. With an error, the other results are ignored. A status of
	// 0 means that serve has sent the response itself. A response that is a pointer saves the encoder a copy.
	serve func(w http.ResponseWriter, r *http.Request, name string) (status int, response any, err error)
	// code returns the HTTP status for an error. nil stands for apierr.HTTPStatus.
	code func(error) int
}

// New returns the HTTP API for a connection to the Locks and Expiries services. If a route fails, the handler first calls
// failed with the context of the request, so that it can add to the header of the response.
func New(conn grpc.ClientConnInterface, failed func(context.Context, http.Header)) *Handler {
	h := &Handler{calls: latchkeyv1.NewLocksClient(conn), expiry: latchkeyv1.NewExpiriesClient(conn), failed: failed}
	h.Endpoints = []Endpoint{
		posted("locks/acquire", lockjson.Acquired{}, h.acquire),
		posted("locks/renew", lockjson.Renewed{}, h.renew),
		posted("locks/release", lockjson.Released{}, h.release),
		posted("locks/validate", lockjson.Validated{}, h.validate),
		posted("locks/force-release", lockjson.ForceReleased{}, h.forceRelease),
		posted("sessions", lockjson.Session{}, h.openSession),
		posted("sessions/renew", lockjson.Session{}, h.renewSession),
		posted("sessions/close", lockjson.Closed{}, h.closeSession),
		posted("sessions/renewals", renewalResultsJSON{}, h.renewMany),
		{Method: http.MethodGet, Path: Prefix + "locks", query: []string{"prefix", "limit", "cursor", "sort", "holder", "values", "details"}, Response: lockjson.List{}, serve: h.list},
		{Method: http.MethodGet, Path: Prefix + "expiries", query: []string{"prefix", "lock_key", "limit", "holder", "cursor"}, Response: lockjson.Expiries{}, serve: h.expiries},
		{Method: http.MethodGet, Path: watchPath, query: []string{"from"}, Response: lockjson.Event{}, serve: h.watch},
		{Method: http.MethodGet, Path: lockPath, query: []string{"details"}, Response: lockjson.Lock{}, serve: h.get},
	}
	return h
}

// posted returns a POST endpoint with a JSON body.
func posted[Request any](path string, response any, call func(context.Context, *Request) (status int, response any, err error)) Endpoint {
	return Endpoint{
		Method: http.MethodPost, Path: Prefix + path, Request: *new(Request), Response: response,
		serve: func(w http.ResponseWriter, r *http.Request, _ string) (int, any, error) {
			request := new(Request)
			if err := decodeBody(w, r, request); err != nil {
				return 0, nil, err
			}
			return call(r.Context(), request)
		},
	}
}

// decodeBody reads a JSON body of bounded size.
func decodeBody(w http.ResponseWriter, r *http.Request, into any) error {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if err != nil {
		return err
	}
	return decodeRequest(body, into)
}

// ServeHTTP serves one request.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	e, key := h.find(r.URL.EscapedPath())
	if e == nil {
		Reject(w, r, http.StatusNotFound, apierr.RejectionError{Code: apierr.CodeUnknownPath, Text: "unknown path"})
		return
	}
	if r.Method != e.Method {
		w.Header().Set("Allow", e.Method)
		Reject(w, r, http.StatusMethodNotAllowed, apierr.RejectionError{Code: apierr.CodeMethodNotAllowed, Text: "the method must be " + e.Method})
		return
	}
	if auth := r.Header.Get("Authorization"); auth != "" {
		r = r.WithContext(metadata.AppendToOutgoingContext(r.Context(), rpctypes.TokenFieldNameSwagger, auth))
	}
	name, err := lockName(key)
	if err == nil {
		err = checkQuery(r, e.query)
	}
	var code int
	var response any
	if err == nil {
		code, response, err = e.serve(w, r, name)
	}
	if err != nil {
		h.failed(r.Context(), w.Header())
		e.writeError(w, err)
	} else if code != 0 {
		writeJSON(w, code, response)
	}
}

// find returns the endpoint for a path, and the escaped lock name in it. Fixed routes take precedence, so a client must
// escape a character to address a lock named "acquire".
func (h *Handler) find(escaped string) (e *Endpoint, name string) {
	path := escaped
	key, of := strings.CutPrefix(escaped, Prefix+"locks/")
	if of && !slices.ContainsFunc(h.Endpoints, func(e Endpoint) bool { return e.Path == escaped }) {
		path = lockPath
		if rest, ok := strings.CutSuffix(key, "/watch"); ok {
			path, key = watchPath, rest
		}
	}
	for i := range h.Endpoints {
		if h.Endpoints[i].Path == path {
			return &h.Endpoints[i], key
		}
	}
	return nil, ""
}

// lockName unescapes a lock name from a path.
func lockName(key string) (string, error) {
	name, err := url.PathUnescape(key)
	if err != nil || !utf8.ValidString(name) {
		return "", &lock.FieldError{Field: "lock_key", Reason: "is not valid UTF-8"}
	}
	return name, nil
}

// checkQuery rejects unknown, repeated and malformed query parameters.
func checkQuery(r *http.Request, known []string) error {
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return apierr.Invalid("latchkey: invalid query string: " + err.Error())
	}
	for name, all := range values {
		switch {
		case !slices.Contains(known, name):
			return &lock.FieldError{Field: name, Reason: "is not a known parameter"}
		case len(all) > 1:
			return &lock.FieldError{Field: name, Reason: "is given twice"}
		case !utf8.ValidString(all[0]):
			return &lock.FieldError{Field: name, Reason: "is not valid UTF-8"}
		}
	}
	return nil
}

// writeJSON sends a JSON response.
func writeJSON(w http.ResponseWriter, code int, response any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(response) // the client may have disconnected
}
