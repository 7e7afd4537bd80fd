package api

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/api/apierr"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
	"github.com/latchkey-db/latchkey/lock"
)

const (
	// locksPath is the path prefix of the HTTP lock API and the admin APIs.
	locksPath = "/api/v1/"
	// lockPath and watchPath are the routes that get and watch a lock. pathKey is the placeholder for its name.
	lockPath, watchPath = locksPath + "locks/{lock_key}", locksPath + "locks/{lock_key}/watch"
	pathKey             = "{lock_key}"
	// maxLocksBody bounds a request body in bytes. It fits 64 fully escaped lock names and all other fields.
	maxLocksBody = 512 << 10
)

// locksAPI serves the Locks service and the mounted services by HTTP, as calls of the gRPC services.
type locksAPI struct {
	calls     latchkeyv1.LocksClient
	endpoints []endpoint
}

// endpoint is one route under /api/v1.
type endpoint struct {
	method, path string
	// query lists the allowed query parameters.
	query []string
	// request and response are values of the body types. request is nil if the route takes no body.
	request, response any
	// serve handles a request; name is the lock name in the path. With an error, the other results are ignored. A status of
	// 0 means that serve has sent the response itself.
	serve func(w http.ResponseWriter, r *http.Request, name string) (status int, response any, err error)
	// code returns the HTTP status for an error. nil stands for apierr.HTTPStatus.
	code func(error) int
}

// newLocksAPI returns the HTTP API for a client of the Locks service.
func newLocksAPI(calls latchkeyv1.LocksClient) *locksAPI {
	a := &locksAPI{calls: calls}
	a.endpoints = []endpoint{
		posted("locks/acquire", acquiredJSON{}, a.acquire),
		posted("locks/renew", renewedJSON{}, a.renew),
		posted("locks/release", releasedJSON{}, a.release),
		posted("locks/validate", validatedJSON{}, a.validate),
		posted("locks/force-release", forceReleasedJSON{}, a.forceRelease),
		posted("sessions", sessionJSON{}, a.openSession),
		posted("sessions/renew", sessionJSON{}, a.renewSession),
		posted("sessions/close", closedJSON{}, a.closeSession),
		{method: http.MethodGet, path: locksPath + "locks", query: []string{"prefix", "limit", "cursor", "sort", "holder"}, response: listJSON{}, serve: a.list},
		{method: http.MethodGet, path: watchPath, query: []string{"from"}, response: lockjson.Event{}, serve: a.watch},
		{method: http.MethodGet, path: lockPath, response: lockjson.Lock{}, serve: a.get},
	}
	return a
}

// posted returns a POST endpoint with a JSON body.
func posted[Request any](path string, response any, call func(context.Context, *Request) (status int, response any, err error)) endpoint {
	return endpoint{
		method: http.MethodPost, path: locksPath + path, request: *new(Request), response: response,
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
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxLocksBody))
	if err != nil {
		return err
	}
	return decodeRequest(body, into)
}

// ServeHTTP serves one request.
func (a *locksAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	e, key := a.find(r.URL.EscapedPath())
	if e == nil {
		reject(w, r, http.StatusNotFound, apierr.RejectionError{Code: apierr.CodeUnknownPath, Text: "unknown path"})
		return
	}
	if r.Method != e.method {
		w.Header().Set("Allow", e.method)
		reject(w, r, http.StatusMethodNotAllowed, apierr.RejectionError{Code: apierr.CodeMethodNotAllowed, Text: "the method must be " + e.method})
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
		closeIfReserved(r.Context(), w.Header())
		e.writeError(w, err)
	} else if code != 0 {
		writeJSON(w, code, response)
	}
}

// find returns the endpoint for a path, and the escaped lock name in it. Fixed routes take precedence, so a client must
// escape a character to address a lock named "acquire".
func (a *locksAPI) find(escaped string) (e *endpoint, name string) {
	path := escaped
	key, of := strings.CutPrefix(escaped, locksPath+"locks/")
	if of && !slices.ContainsFunc(a.endpoints, func(e endpoint) bool { return e.path == escaped }) {
		path = lockPath
		if rest, ok := strings.CutSuffix(key, "/watch"); ok {
			path, key = watchPath, rest
		}
	}
	for i := range a.endpoints {
		if a.endpoints[i].path == path {
			return &a.endpoints[i], key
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

// writeError sends an error response.
func (e *endpoint) writeError(w http.ResponseWriter, err error) {
	var tooLarge *http.MaxBytesError
	if errors.As(err, &tooLarge) {
		writeJSON(w, http.StatusRequestEntityTooLarge, errorOf(apierr.RejectionError{Code: apierr.CodeBodyTooLarge, Text: "latchkey: the body is too large"}))
		return
	}
	err = apierr.LockStatus(err)
	code := apierr.HTTPStatus(err)
	if e.code != nil {
		code = e.code(err)
	}
	if code == http.StatusUnauthorized {
		w.Header().Set("Www-Authenticate", "Bearer")
	}
	if code == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", apierr.RetryAfter(err))
	}
	writeJSON(w, code, errorOf(err))
}

// errorOf builds every error body. err is a gRPC status or an apierr.RejectionError.
func errorOf(err error) errorJSON {
	return errorJSON{Error: apierr.Explained(err), Code: apierr.CodeOf(err), Field: apierr.FieldOf(err), Deadlock: deadlockJSONOf(apierr.DeadlockOf(err))}
}

// reject responds to a request that reaches no handler: with JSON under /api/v1, and elsewhere in plain text as etcd does.
func reject(w http.ResponseWriter, r *http.Request, httpStatus int, err error) {
	if strings.HasPrefix(r.URL.Path, locksPath) {
		writeJSON(w, httpStatus, errorOf(err))
	} else {
		http.Error(w, apierr.Text(err), httpStatus)
	}
}
