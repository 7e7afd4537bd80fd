package api

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/lockhttp"
	"github.com/latchkey-db/latchkey/keyspace"
)

// anyone is the wildcard in a list of origins or hosts.
const anyone = "*"

// access is the first handler of the client ports. It rewrites /v3beta paths and checks the Host and Origin headers.
// Browsers open WebSockets and send some requests without a CORS preflight, and only hide the response from the page.
// So access rejects API requests from origins that are not allowed.
type access struct {
	// hosts lists the allowed hosts. An empty list allows all.
	hosts []string
	// origins lists the allowed origins. An empty list allows only same-origin API requests.
	origins []string
	// browsers restricts the hosts of browsers, unless their page's origin is allowed.
	browsers BrowserNames
	// gate is nil unless the common names of client certificates identify users.
	gate *keyspace.Gate
	next http.Handler
}

// ServeHTTP rejects a request or passes it to the next handler.
func (a *access) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if rest, ok := strings.CutPrefix(r.URL.Path, "/v3beta/"); ok {
		r.URL.Path = "/v3/" + rest
	}
	if host := hostname(r); r.TLS == nil && !allows(a.hosts, host) {
		reason := fmt.Sprintf("Host %q is not in --host-whitelist. Add it there, or use TLS, which accepts any host.", host)
		lockhttp.Reject(w, r, http.StatusMisdirectedRequest, apierr.RejectionError{Code: apierr.CodeHostNotAllowed, Text: reason})
		return
	}
	if refused, err := a.namesUser(r); err != nil {
		lockhttp.Reject(w, r, http.StatusServiceUnavailable, apierr.RejectionError{Code: apierr.CodeUnavailable, Text: apierr.Text(apierr.Status(err))})
		return
	} else if refused {
		reason := "The HTTP API does not accept a client certificate's common name as a user. Use a certificate without a common name and send an auth token."
		lockhttp.Reject(w, r, http.StatusBadRequest, apierr.RejectionError{Code: apierr.CodeCertificateUser, Text: reason})
		return
	}
	origin := r.Header.Get("Origin")
	listed := slices.Contains(a.origins, anyone) || slices.Contains(a.origins, origin)
	if foreign := origin != "" && !sameOrigin(r, origin); foreign && !listed {
		if isAPI(r) {
			reason := fmt.Sprintf("Origin %q may not use this API. Add it to --cors to allow it.", origin)
			lockhttp.Reject(w, r, http.StatusForbidden, apierr.RejectionError{Code: apierr.CodeOriginNotAllowed, Text: reason})
			return
		}
	} else if len(a.origins) == 0 || slices.Contains(a.origins, anyone) {
		allowOrigin(w, anyone)
	} else if listed {
		allowOrigin(w, origin)
	}
	if r.Method == http.MethodOptions {
		w.WriteHeader(http.StatusOK)
		return
	}
	if listed { // the page may use the node at any name
		a.next.ServeHTTP(w, r)
		return
	}
	a.browsers.guard(a.next).ServeHTTP(w, r)
}

// sameOrigin reports whether origin names the request's host. It ignores the scheme and a default port, because a proxy
// may terminate TLS and add the port that browsers omit.
func sameOrigin(r *http.Request, origin string) bool {
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" {
		return false
	}
	if strings.EqualFold(u.Host, r.Host) {
		return true
	}
	port, ok := map[string]string{"http": "80", "https": "443"}[u.Scheme]
	return ok && u.Port() == "" && strings.EqualFold(u.Host+":"+port, r.Host)
}

// isAPI reports whether a request is for one of the JSON APIs, which act with the caller's permissions.
func isAPI(r *http.Request) bool {
	return strings.HasPrefix(r.URL.Path, "/v3/") || strings.HasPrefix(r.URL.Path, lockhttp.Prefix)
}

// namesUser reports whether an API request has a client certificate that identifies a user. The JSON gateway cannot
// pass that identity on.
func (a *access) namesUser(r *http.Request) (bool, error) {
	if a.gate == nil || r.TLS == nil || !isAPI(r) {
		return false, nil
	}
	users, err := a.gate.Users(r.Context())
	if err != nil || !users.Enabled {
		return false, err
	}
	return slices.ContainsFunc(r.TLS.VerifiedChains, func(chain []*x509.Certificate) bool {
		return len(chain) > 0 && chain[0].Subject.CommonName != ""
	}), nil
}

// allows reports whether a list is empty, has the wildcard or contains name. The name "*" is not a wildcard.
func allows(list []string, name string) bool {
	return len(list) == 0 || slices.Contains(list, anyone) || slices.Contains(list, name)
}

// hostname returns a request's Host header without the port.
func hostname(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		return r.Host
	}
	return host
}

func allowOrigin(w http.ResponseWriter, origin string) {
	h := w.Header()
	h.Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	h.Add("Access-Control-Allow-Origin", origin)
	h.Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
}
