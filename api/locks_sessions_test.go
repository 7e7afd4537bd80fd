package api

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/system"
)

func TestSessionsAreReusedOnlyAfterTheUpgrade(t *testing.T) {
	s := start(t, nil)
	w := newWeb(t, s)
	for _, version := range []uint32{system.ReusesSessions - 1, system.ReusesSessions} {
		s.restored.Store(&system.State{Cluster: system.ClusterRecord{Version: version}})
		upgraded := version == system.ReusesSessions
		_, session := w.ask(http.MethodPost, "sessions", `{"ttl_ms":600000,"lock_key":"l"}`)
		own := fmt.Sprintf(`"lock_key":"l","request_id":"r","session_id":%q`, session["session_id"])
		acquired, grant := w.ask(http.MethodPost, "locks/acquire", `{"sole_lock":true,`+own+`}`)
		released, release := w.ask(http.MethodPost, "locks/release", `{"fencing_token":1,`+own+`}`)
		refused := []bool{session["span"] == nil, acquired == http.StatusServiceUnavailable, released == http.StatusServiceUnavailable}
		if slices.Contains(refused, upgraded) {
			t.Errorf("version %d: %v, %v, %v", version, session, grant, release)
		}
	}
	for _, body := range []string{`{"ttl_ms":601000,"lock_key":"l"}`, `{"ttl_ms":10000}`} {
		if _, session := w.ask(http.MethodPost, "sessions", body); session["span"] != nil {
			t.Errorf("%s is reusable", body)
		}
	}
}

// stalledRenewals never finishes the renewal of one lease.
type stalledRenewals struct {
	keyspace.Leases

	id int64
}

func (s stalledRenewals) LeaseRenew(ctx context.Context, id int64, admit router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	if id == s.id {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return s.Leases.LeaseRenew(ctx, id, admit)
}

func TestEachRenewalOfARequestHasItsOwnResult(t *testing.T) {
	w := newWeb(t, start(t, func(c *setup) { c.Leases = stalledRenewals{c.Leases, 0xdead} }))
	_, session := w.ask(http.MethodPost, "sessions", `{"ttl_ms":600000}`)
	_, grant := w.ask(http.MethodPost, "locks/acquire", `{"lock_key":"l","client_id":"a","lease_time_ms":600000}`)
	status, response := w.ask(http.MethodPost, "sessions/renewals", fmt.Sprintf(`{"renewals":[
		{"sessionId":%q}, {"lock_key":"l","client_id":"a","fencing_token":"%v"}, {"lock_key":"l","client_id":"b","fencing_token":%[2]v},
		{"session_id":"7777"}, {"session_id":"dead"}, {"session_id":"7777","lock_key":"l"}]}`, session["session_id"], grant["fencing_token"]))
	results, _ := response["results"].([]any)
	var got []string
	for _, result := range results {
		fields := result.(map[string]any)
		got = append(got, fmt.Sprint(fields["status"], " ", fields["body"].(map[string]any)["error_code"]))
	}
	const want = "[200 <nil> 200 <nil> 403 not_holder 403 session_not_found 503 unavailable 400 invalid_argument]"
	if status != http.StatusOK || fmt.Sprint(got) != want {
		t.Errorf("%d %v, want %s", status, got, want)
	}
}
