package api

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

const chrome = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/156.0.0.0 Safari/537.36"

// statusAt returns the response of a port to a GET. header holds names and values.
func statusAt(t *testing.T, r *running, traffic Traffic, url string, header ...string) (status int, body string) {
	t.Helper()
	h, err := r.server.Handler(traffic)
	check(t, err)
	req, w := httptest.NewRequestWithContext(t.Context(), http.MethodGet, url, nil), httptest.NewRecorder()
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	h.ServeHTTP(w, req)
	return w.Code, w.Body.String()
}

func TestOnlyBrowsersWithoutTLSNeedAKnownName(t *testing.T) {
	const key = "Sec-WebSocket-Key"
	r := start(t, nil)
	for name, tc := range map[string]struct {
		header  []string
		refused bool
	}{
		"a page's GET":                {[]string{"User-Agent", chrome, "Accept-Language", "en"}, true},
		"a page's POST":               {[]string{"Origin", "http://other.test"}, true},
		"a page's WebSocket":          {[]string{"User-Agent", chrome, "Origin", "http://other.test", key, "x"}, true},
		"a page with Node.js's names": {[]string{"User-Agent", "node", "Accept-Language", "*"}, true},
		"a page with empty headers":   {[]string{"User-Agent", "", "Accept-Language", ""}, true},
		"a form of a page with TLS":   {[]string{"User-Agent", chrome, "Origin", "https://other.test"}, true},
		"its WebSocket":               {[]string{"User-Agent", chrome, "Origin", "https://other.test", key, "x"}, true},
		"a POST through a TLS proxy":  {[]string{"User-Agent", chrome, "Origin", "https://other.test", "Sec-Fetch-Mode", "cors"}, false},
		"curl":                        {[]string{"User-Agent", "curl/7.88.1"}, false},
		"Node.js":                     {[]string{"User-Agent", "node", "Accept-Language", "*", "Sec-Fetch-Mode", "cors"}, false},
		"PowerShell":                  {[]string{"User-Agent", "Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.4.0"}, false},
		"a WebSocket library":         {[]string{"Origin", "http://other.test", key, "x"}, false},
	} {
		for _, traffic := range []Traffic{HTTPTraffic, MetricsTraffic} {
			status, body := statusAt(t, r, traffic, "http://other.test/metrics", tc.header...)
			if tc.refused != (status == http.StatusMisdirectedRequest) || tc.refused && !strings.Contains(body, "http://other.test to --cors") {
				t.Errorf("%s, traffic %d: %d %.200s", name, traffic, status, body)
			}
		}
	}
}

func TestNamesAtWhichBrowsersAreServed(t *testing.T) {
	for _, tc := range []struct {
		hosts, origins []string
		url, origin    string
		served         bool
	}{
		{url: "http://10.0.0.1:2379", served: true},
		{url: "http://[::1]", served: true},
		{url: "http://LocalHost.:2379", served: true},
		{url: "http://n1.localhost", served: true},
		{url: "https://other.test", served: true},
		{url: "http://localhost.other.test"},
		{url: "http://10.0.0.1.other.test"},
		{url: "http://other.test", hosts: []string{"*"}},
		{url: "http://own.test", hosts: []string{"own.test"}, served: true},
		{url: "http://own.test:2379", origins: []string{"http://own.test:2379"}, served: true},
		{url: "http://other.test", origins: []string{"http://own.test"}},
		{url: "http://own.test", origins: []string{"http://app.test"}, origin: "http://app.test", served: true},
		{url: "http://other.test", origins: []string{"*"}, served: true},
	} {
		r := start(t, func(c *setup) { c.AllowedHosts, c.AllowedOrigins = tc.hosts, tc.origins })
		for _, path := range []string{"/ui/", "/debug/vars", "/v3/kv/range", "/api/v1/nothing"} {
			status, _ := statusAt(t, r, HTTPTraffic, tc.url+path, "User-Agent", chrome, "Origin", tc.origin)
			if tc.served == (status == http.StatusMisdirectedRequest) {
				t.Errorf("%+v, %s: %d", tc, path, status)
			}
		}
	}
}

func TestStartingNodeChecksBrowsers(t *testing.T) {
	h, err := Starting(prometheus.NewRegistry(), NewBrowserNames(nil, []string{"own.test"}, nil), slog.New(slog.DiscardHandler))
	check(t, err)
	for host, want := range map[string]int{"own.test": http.StatusOK, "other.test": http.StatusMisdirectedRequest} {
		req, w := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+host+"/metrics", nil), httptest.NewRecorder()
		req.Header.Set("User-Agent", chrome)
		h.ServeHTTP(w, req)
		if w.Code != want {
			t.Errorf("%s: %d, want %d", host, w.Code, want)
		}
	}
}
