package console

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func request(method, target, etag string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, nil)
	if etag != "" {
		r.Header.Set("If-None-Match", etag)
	}
	Serve(w, r)
	return w
}

func TestEveryFileHasATypeAndItsOwnETag(t *testing.T) {
	entries, err := files.ReadDir("static")
	if err != nil || len(entries) == 0 {
		t.Fatalf("%d files, %v", len(entries), err)
	}
	previous := `"none"`
	for _, e := range entries {
		w := request(http.MethodGet, Path+e.Name(), previous)
		if w.Code != http.StatusOK || w.Body.Len() == 0 || w.Header().Get("Content-Type") == "" {
			t.Errorf("%s: status %d, %d bytes, headers %v", e.Name(), w.Code, w.Body.Len(), w.Header())
		}
		previous = w.Header().Get("ETag")
		if w := request(http.MethodGet, Path+e.Name(), previous); w.Code != http.StatusNotModified {
			t.Errorf("%s: revalidation got status %d", e.Name(), w.Code)
		}
	}
}

func TestEveryResponseHasThePolicy(t *testing.T) {
	for _, tc := range []struct {
		method, target string
		want           int
	}{
		{http.MethodGet, "/ui/", http.StatusOK},
		{http.MethodHead, "/ui/", http.StatusOK},
		{http.MethodPost, "/ui/", http.StatusMethodNotAllowed},
		{http.MethodGet, "/ui/missing.js", http.StatusNotFound},
		{http.MethodGet, "/ui/.", http.StatusNotFound},
		{http.MethodGet, "/ui/%2e%2e/console.go", http.StatusNotFound},
	} {
		w := request(tc.method, tc.target, "")
		got := w.Header().Get("Content-Security-Policy")
		if w.Code != tc.want || !strings.HasPrefix(got, "default-src 'none';") || strings.Contains(got, "unsafe") {
			t.Errorf("%s %s: status %d, want %d; policy %q", tc.method, tc.target, w.Code, tc.want, got)
		}
	}
}
