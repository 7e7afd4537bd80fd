package api

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/apierr"
)

func TestErrorsQuoteOnlyExcerpts(t *testing.T) {
	w := newWeb(t, start(t, nil))
	long := strings.Repeat("!", 400_000)
	for _, c := range []struct{ method, path, body string }{
		{http.MethodPost, "/v3/kv/put", `{"key":"` + long + `"}`},
		{http.MethodPost, "/v3/kv/range", `{"limit":"` + long + `"}`},
		{http.MethodPost, "/v3/watch", `{"create_request":"` + long + `"}`},
		{http.MethodPost, "/api/v1/locks/acquire", `{"` + long + `":1}`},
		{http.MethodPost, "/api/v1/locks/acquire", `{"lock_key":"a","lease_time_ms":1,"mode":"` + long + `"}`},
		{http.MethodPost, "/api/v1/sessions/renew", `{"session_id":"` + long + `"}`},
		{http.MethodGet, "/api/v1/locks?" + long + "=1", ""},
		{http.MethodGet, "/api/v1/locks?limit=" + long, ""},
		{http.MethodGet, "/api/v1/locks?sort=" + long, ""},
		{http.MethodGet, "/api/v1/locks/a/watch?from=" + long, ""},
		{http.MethodGet, "/readyz?exclude=" + long + "&verbose", ""},
		{http.MethodGet, "/health?exclude=" + long, ""},
	} {
		resp := w.send(t.Context(), c.method, c.path, c.body)
		body, err := io.ReadAll(resp.Body)
		check(t, err)
		check(t, resp.Body.Close())
		if len(body) > 1024 {
			t.Errorf("%.40s %.40s: the response has %d bytes: %.100s", c.path, c.body, len(body), body)
		}
	}
	if err := apierr.Status(apierr.Invalid(long)); status.Code(err) != codes.InvalidArgument || len(err.Error()) > 5000 {
		t.Errorf("Status keeps %d bytes", len(err.Error()))
	}
}
