//go:build integration

package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestResponsesListAFewHoldersAndCountAll(t *testing.T) {
	t.Parallel()
	const count, listed = 25, 10
	s := harness.Serve(t)
	locks := latchkeyv1.NewLocksClient(s.Conn)
	var tokens []int64
	for i := range count {
		resp, err := locks.Acquire(s.Bound(), &latchkeyv1.AcquireRequest{
			LockKey: "pool", ClientId: fmt.Sprint("client-", i), Permits: 1, Of: count, LeaseTimeMs: 600_000, HoldAtLeastMs: 1000,
		})
		succeed(t, err)
		tokens = append(tokens, resp.GetGrants()[0].GetFencingToken())
	}
	oldest, newest := tokens[:listed], tokens[count-1]
	check := func(what string, holders []*latchkeyv1.Place, counted int32, want []int64) {
		t.Helper()
		var got []int64
		for _, h := range holders {
			got = append(got, h.GetFencingToken())
		}
		if counted != count || !slices.Equal(got, want) {
			t.Errorf("%s: %d holders with the tokens %v, want %d with %v", what, counted, got, count, want)
		}
	}

	for _, wait := range []int64{0, 20} {
		resp, err := locks.Acquire(s.Bound(), &latchkeyv1.AcquireRequest{LockKey: "pool", Permits: 1, Of: count, LeaseTimeMs: 600_000, BlockTimeMs: wait})
		succeed(t, err)
		check(fmt.Sprint("a refusal after ", wait, " ms"), resp.GetHolders(), resp.GetHolderCount(), oldest)
	}
	for token, want := range map[int64][]int64{
		tokens[0]: oldest, newest: append(slices.Clone(oldest[:listed-1]), newest), newest + 1000: oldest, 1: tokens,
	} {
		resp, err := locks.Validate(s.Bound(), &latchkeyv1.ValidateRequest{LockKey: "pool", FencingToken: token})
		if err != nil || resp.GetValid() != slices.Contains(tokens, token) {
			t.Errorf("token %d: valid %v, %v", token, resp.GetValid(), err)
		}
		check(fmt.Sprint("the validation of ", token), resp.GetHolders(), resp.GetHolderCount(), want)
	}
	for holder, want := range map[string][]int64{"": oldest, "client-24": {newest}} {
		resp, err := locks.List(s.Bound(), &latchkeyv1.ListRequest{Holder: holder})
		succeed(t, err)
		check("a list for "+holder, resp.GetLocks()[0].GetHolders(), resp.GetLocks()[0].GetHolderCount(), want)
	}

	for path, body := range map[string]string{
		"acquire": `{"lock_key":"pool","lease_time_ms":600000}`, "validate": `{"lock_key":"pool","fencing_token":1000000}`,
	} {
		req, err := http.NewRequestWithContext(s.Bound(), http.MethodPost, "http://"+s.Addr+"/api/v1/locks/"+path, strings.NewReader(body))
		succeed(t, err)
		resp, err := http.DefaultClient.Do(req)
		succeed(t, err)
		var got struct {
			Holders []any `json:"holders"`
			Count   int   `json:"holder_count"`
		}
		succeed(t, json.NewDecoder(resp.Body).Decode(&got))
		succeed(t, resp.Body.Close())
		if len(got.Holders) != listed || got.Count != count {
			t.Errorf("%s over HTTP: %d of %d holders", path, len(got.Holders), got.Count)
		}
	}
}
