package api

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/lockhttp"
)

// BrowserNames are the DNS names at which a node serves browsers without TLS. The owner of any other name could point
// it at the node (DNS rebinding), and the browser would then treat the node as part of that owner's site.
// The zero value allows only IP addresses and localhost. See docs/design/auth.md#browsers.
type BrowserNames struct{ names []string }

// NewBrowserNames returns the names in the advertised client URLs, the allowed hosts and the allowed origins.
// A wildcard adds no name.
func NewBrowserNames(advertised []url.URL, hosts, origins []string) BrowserNames {
	var names []string
	for _, u := range advertised {
		names = append(names, dnsName(u.Host))
	}
	for _, host := range hosts {
		names = append(names, dnsName(host))
	}
	for _, origin := range origins {
		if u, err := url.Parse(origin); err == nil && u.Host != "" {
			names = append(names, dnsName(u.Host))
		}
	}
	return BrowserNames{names}
}

// dnsName returns a host in canonical form, without its port.
func dnsName(host string) string {
	return strings.ToLower(strings.TrimSuffix((&url.URL{Host: host}).Hostname(), "."))
}

// has reports whether a request's host is an IP address, localhost or one of the names.
func (b BrowserNames) has(host string) bool {
	name := dnsName(host)
	_, err := netip.ParseAddr(name)
	return err == nil || name == "localhost" || strings.HasSuffix(name, ".localhost") || slices.Contains(b.names, name)
}

// guard returns a handler that rejects a browser without TLS at any other name.
func (b BrowserNames) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isBrowserWithoutTLS(r) || b.has(r.Host) {
			next.ServeHTTP(w, r)
			return
		}
		reason := fmt.Sprintf("Without TLS, this node does not serve browsers at the name %q, to prevent DNS rebinding. "+
			"Use an IP address, localhost or an advertised name. If the name is yours, add http://%s to --cors.", dnsName(r.Host), r.Host)
		lockhttp.Reject(w, r, http.StatusMisdirectedRequest, apierr.RejectionError{Code: apierr.CodeHostNotAllowed, Text: reason})
	})
}

// isBrowserWithoutTLS reports whether a browser may have sent r without TLS. A page cannot make it return false, because
// a page can neither set Origin or a Sec- header, nor remove Accept-Language.
func isBrowserWithoutTLS(r *http.Request) bool {
	switch {
	case r.TLS != nil:
		return false
	case strings.HasPrefix(r.Header.Get("Origin"), "http://") && r.Header.Get("Sec-WebSocket-Key") == "":
		return true // other clients send Origin only with a WebSocket
	case r.Header.Get("Sec-Fetch-Mode") != "":
		return false // a browser sends it only over TLS or to loopback; Node.js always does
	}
	// Every browser's User-Agent mentions Gecko. "Mozilla" would match PowerShell too.
	return len(r.Header.Values("Accept-Language")) > 0 || strings.Contains(r.UserAgent(), "Gecko")
}
