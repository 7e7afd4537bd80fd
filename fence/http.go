package fence

import (
	"errors"
	"net/http"
)

// Header is the HTTP request header that carries the token in decimal.
const Header = "Fencing-Token"

// SetHeader sets the token of a request.
func SetHeader(r *http.Request, t Token) { r.Header.Set(Header, t.String()) }

// Handler calls next inside Guard.Enter with the token of each request. It responds with 428
// (Precondition Required) if the token is missing, 412 (Precondition Failed) if it is stale, and 400
// if it is malformed. If the request's context ends while it waits for requests with lower tokens,
// Handler responds with 503 (Service Unavailable) and does not call next.
//
// The resource function names the resource of a request. The Guard stores every name permanently, so
// do not return unvalidated client input.
func Handler(g *Guard, resource func(*http.Request) string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		values := r.Header.Values(Header)
		if len(values) == 0 {
			http.Error(w, "the "+Header+" header is missing", http.StatusPreconditionRequired)
			return
		}
		t, err := ParseToken(values[0])
		if err == nil && len(values) > 1 {
			err = ErrInvalid
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		leave, err := g.Enter(r.Context(), resource(r), t)
		if errors.Is(err, ErrStale) {
			http.Error(w, err.Error(), http.StatusPreconditionFailed)
			return
		}
		if err != nil {
			// The client may still be connected, and would receive 200 if nothing were written.
			http.Error(w, "a request with a lower fencing token is still running; retry later", http.StatusServiceUnavailable)
			return
		}
		defer leave()
		next.ServeHTTP(w, r)
	})
}
