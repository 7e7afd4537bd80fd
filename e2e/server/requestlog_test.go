//go:build integration

package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// postJSON sends a request with headers, given as name and value, and returns the decoded response.
func postJSON(ctx context.Context, t *testing.T, url, body string, headers ...string) (response map[string]any) {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	harness.Must(t, req, err)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	defer harness.Must(t, resp, err).Body.Close()
	harness.Must(t, 0, json.NewDecoder(resp.Body).Decode(&response))
	return response
}

// records stops a server that logs JSON, and returns its records with a message.
func records(t *testing.T, p *harness.Process, message string) (found []map[string]any) {
	t.Helper()
	harness.Must(t, 0, p.Terminate())
	for line := range strings.Lines(p.Log.String()) {
		var record map[string]any
		harness.Must(t, line, json.Unmarshal([]byte(line), &record))
		if record["msg"] == message {
			found = append(found, record)
		}
	}
	return found
}

func TestAuditLog(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t, "--log-format=json", "--bcrypt-cost=4")
	_, err := s.C.RoleAdd(s.Bound(), "root")
	harness.Must(t, 0, err)
	var token string
	post := func(path, body string) map[string]any {
		const claim = "127.9.9.9"
		return postJSON(s.Bound(), t, "http://"+s.Addr+path, body, "Authorization", token,
			"X-Forwarded-For", claim, "Grpc-Metadata-X-Forwarded-For", claim)
	}
	post("/v3/auth/user/add", `{"name":"root","password":"hunter2"}`)
	post("/v3/auth/user/grant", `{"user":"root","role":"root"}`)
	post("/v3/auth/enable", `{}`)
	post("/v3/cluster/member/remove", `{"ID":255}`)
	token = post("/v3/auth/authenticate", `{"name":"root","password":"hunter2"}`)["token"].(string)
	post("/v3/maintenance/alarm", `{"action":"GET"}`)
	fencing := post("/api/v1/locks/acquire", `{"lock_key":"ledger","lease_time_ms":60000}`)["fencing_token"]
	post("/api/v1/locks/force-release", fmt.Sprintf(`{"lock_key":"ledger","fencing_token":%v,"reason":"hangs\n\"badly\""}`, fencing))
	post("/v3/auth/user/changepw", `{"name":"root","password":"hunter3"}`)

	var got []string
	for _, r := range records(t, s.Process, "audit") {
		got = append(got, fmt.Sprintf("%v %v@%v %v: %v", r["action"], r["user"], r["remote"], r["target"], r["result"]))
		if r["action"] == "ForceRelease" && (r["reason"] != "hangs\n\"badly\"" || r["fencing_token"] != fencing) {
			t.Errorf("force-release: %v", r)
		}
	}
	want := []string{
		"RoleAdd @127.0.0.1 root: ok",
		"UserAdd @127.0.0.1 root: ok",
		"UserGrantRole @127.0.0.1 root: ok",
		"AuthEnable @127.0.0.1 : ok",
		"MemberRemove @127.0.0.1 ff: etcdserver: invalid auth token",
		"ForceRelease root@127.0.0.1 ledger: ok",
		"UserChangePassword root@127.0.0.1 root: ok",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("audit records (-want +got):\n%s", diff)
	}
	if log := s.Log.String(); strings.Contains(log, "hunter") || strings.Contains(log, token) {
		t.Errorf("the log has a secret:\n%s", log)
	}
}

// With a threshold of a nanosecond, every request is slow.
func TestSlowRequestLog(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t, "--log-format=json", "--warning-unary-request-duration=1ns")
	time.Sleep(time.Second) // the requests that awaited the start count against the rate limit
	postJSON(s.Bound(), t, "http://"+s.Addr+"/api/v1/locks/acquire", `{"lock_key":"waits","lease_time_ms":60000,"block_time_ms":1}`)
	began := time.Now()
	s.Put("slow", "confidential")
	const reads = 500
	for range reads {
		s.Get("slow")
	}
	time.Sleep(time.Second)
	s.Get("slow")
	most := 11 + 10*time.Since(began).Seconds()

	var logged, omitted float64
	for _, r := range records(t, s.Process, "slow request") {
		if r["key"] == "ready" {
			continue
		}
		if logged++; r["key"] != "slow" || logged == 1 && r["method"] != "/etcdserverpb.KV/Put" {
			t.Errorf("unexpected record: %v", r)
		}
		if n, ok := r["omitted"].(float64); ok && logged > 1 {
			omitted += n
		}
	}
	if logged > most || logged+omitted != reads+2 {
		t.Errorf("%v records and %v omitted; want at most %.0f records, and %d together", logged, omitted, most, reads+2)
	}
	if strings.Contains(s.Log.String(), "confidential") {
		t.Error("the log has a value")
	}
}
