package api

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestErrorCodesOfRequests(t *testing.T) {
	w := newWeb(t, start(t, nil))
	_, session := w.ask(http.MethodPost, "sessions", `{"ttl_ms":600000}`)
	own := fmt.Sprintf(`"lock_key":"l","session_id":%q`, session["session_id"])
	_, grant := w.ask(http.MethodPost, "locks/acquire", `{"client_id":"a",`+own+`}`)
	held := fmt.Sprint(`"lock_key":"l","fencing_token":`, grant["fencing_token"])
	want := func(w *web, result, path, body string, header ...string) {
		t.Helper()
		if status, answer := w.ask(http.MethodPost, path, body, header...); fmt.Sprint(status, " ", answer["error_code"]) != result {
			t.Errorf("%s %.80s: %d %v, want %s", path, body, status, answer, result)
		}
	}
	want(w, "400 invalid_argument", "locks/acquire", `{`)
	want(w, "403 client_conflict", "locks/acquire", `{"client_id":"b",`+own+`}`)
	want(w, "403 mode_conflict", "locks/acquire", `{"client_id":"a","mode":"shared",`+own+`}`)
	want(w, "403 not_holder", "locks/renew", `{"client_id":"b",`+held+`}`)
	want(w, "403 unknown_request", "locks/release", `{"client_id":"a","request_id":"x",`+held+`}`)
	want(w, "403 session_not_found", "sessions/renew", `{"session_id":"7777"}`)
	want(w, "403 origin_not_allowed", "sessions", `{}`, "Origin", "https://page.example")
	want(w, "404 unknown_path", "nothing", `{}`)
	want(w, "405 method_not_allowed", "locks", `{}`)
	want(w, "409 not_acquired", "locks/acquire", `{"lock_key":"l","lease_time_ms":10000}`)
	want(w, "413 body_too_large", "sessions", strings.Repeat(" ", maxLocksBody)+"{}")
	want(newWeb(t, start(t, func(c *setup) { c.AllowedHosts = []string{"other"} })), "421 host_not_allowed", "sessions", `{}`)
}
