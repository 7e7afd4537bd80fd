//go:build integration

package server

import (
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// refusal is a reason to refuse writes under "r/". arm returns the headers of the calls to refuse.
type refusal struct {
	arm func(a shardAdmin) []string
	// text is part of the error, and refused lists some of the calls that must get it.
	text    string
	refused []string
}

func raiseAlarm(alarm pb.AlarmType) func(shardAdmin) []string {
	return func(a shardAdmin) []string {
		resp, err := pb.NewMaintenanceClient(a.Conn).Alarm(a.Bound(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: alarm})
		harness.Must(a.t, resp, err)
		return nil
	}
}

var refusals = map[string]refusal{
	"tenant quota": {func(a shardAdmin) []string {
		a.want(200, "", setQuotaPath, `{"prefix":"r/","max_bytes":1}`)
		return nil
	}, "quota exceeded", []string{"put", "txn", "campaign again", "proclaim", "new lock", "new acquire"}},
	"NOSPACE": {raiseAlarm(pb.AlarmType_NOSPACE), "space", []string{"put", "lock again", "campaign again", "proclaim", "new acquire"}},
	"CORRUPT": {raiseAlarm(pb.AlarmType_CORRUPT), "corrupt", []string{"delete", "lock again", "campaign again", "resign", "unlock"}},
	"permission": {func(a shardAdmin) []string {
		ctx, must := a.Bound(), func(resp any, err error) { harness.Must(a.t, resp, err) }
		for _, name := range []string{"root", "reader"} {
			must(a.C.RoleAdd(ctx, name))
			must(a.C.UserAdd(ctx, name, "secret"))
			must(a.C.UserGrantRole(ctx, name, name))
		}
		must(a.C.RoleGrantPermission(ctx, "reader", "r/", "r0", clientv3.PermissionType(clientv3.PermRead)))
		must(a.C.AuthEnable(ctx))
		login, err := a.C.Authenticate(ctx, "reader", "secret")
		return []string{"Authorization", harness.Must(a.t, login, err).Token}
	}, "permission denied", []string{"put", "lock again", "campaign again", "proclaim", "stale proclaim", "resign", "unlock", "release", "revoke"}},
}

// A refused call changes no key, and leaves no lease.
func TestRefusedCallsChangeNothing(t *testing.T) {
	t.Parallel()
	for name, r := range refusals {
		t.Run(name, func(t *testing.T) {
			a := shardAdmin{harness.Serve(t, "--bcrypt-cost=4"), t}
			calls := prepareWritingCalls(a)
			headers := r.arm(a)
			state := func() string {
				_, keys := a.call("/v3/kv/range", `{"key":"ci8=","range_end":"cjA="}`, headers...)
				_, leases := a.call("/v3/lease/leases", "{}", headers...)
				_, keys, _ = strings.Cut(keys, "}") // without the header
				return fmt.Sprint(keys, strings.Count(leases, `"ID"`))
			}
			for _, call := range slices.Sorted(maps.Keys(calls)) {
				before := state()
				code, body := a.call(calls[call][0], calls[call][1], headers...)
				if after := state(); code != http.StatusOK && after != before {
					t.Errorf("%s failed with %s and changed\n%s\nto\n%s", call, body, before, after)
				}
				if slices.Contains(r.refused, call) && (code == http.StatusOK || !strings.Contains(strings.ToLower(body), r.text)) {
					t.Errorf("%s: status %d, %s; want an error with %q", call, code, body, r.text)
				}
			}
		})
	}
}

// prepareWritingCalls returns the path and body of each writing call. Each has a key or a held lock of its own.
func prepareWritingCalls(a shardAdmin) map[string][2]string {
	const lease, locks, election = 7, "/api/v1/locks/", "/v3/election/"
	b64 := func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }
	long := b64(strings.Repeat("v", 100))
	a.Grant(lease, 600)
	a.PutRequest(&pb.PutRequest{Key: []byte("r/leased"), Lease: a.Grant(lease+1, 600)})
	a.Put("r/plain", "v")
	contend := func(name, value string) string {
		return fmt.Sprintf(`{"name":%q,"lease":%d,"value":%q}`, b64(name), lease, value)
	}
	lead := func(name string) string {
		a.want(200, "", election+"campaign", contend(name, ""))
		return fmt.Sprintf(`{"leader":{"key":%q,"rev":%d,"lease":%d},"value":%q}`, b64(name+"/7"), a.Revision(), lease, long)
	}
	acquire := func(name, id string) string {
		return fmt.Sprintf(`{"lock_key":%q,"client_id":"c","request_id":%q,"lease_time_ms":600000}`, name, id)
	}
	hold := func(name string) string {
		a.want(200, "", locks+"acquire", acquire(name, "1"))
		return fmt.Sprintf(`{"lock_key":%q,"client_id":"c","fencing_token":%d`, name, a.Revision())
	}
	for _, name := range []string{"r/lock", "r/campaign", "r/unlock"} {
		lead(name)
	}
	hold("r/retry")
	put := fmt.Sprintf(`{"key":%q,"value":%q}`, b64("r/new"), long)
	return map[string][2]string{
		"put":            {"/v3/kv/put", put},
		"delete":         {"/v3/kv/deleterange", fmt.Sprintf(`{"key":%q}`, b64("r/plain"))},
		"txn":            {"/v3/kv/txn", `{"success":[{"request_put":` + put + `}]}`},
		"grant":          {"/v3/lease/grant", `{"TTL":600}`},
		"revoke":         {"/v3/lease/revoke", fmt.Sprintf(`{"ID":%d}`, lease+1)},
		"new lock":       {"/v3/lock/lock", fmt.Sprintf(`{"name":%q}`, b64("r/free"))},
		"lock again":     {"/v3/lock/lock", contend("r/lock", "")},
		"unlock":         {"/v3/lock/unlock", fmt.Sprintf(`{"key":%q}`, b64("r/unlock/7"))},
		"new campaign":   {election + "campaign", fmt.Sprintf(`{"name":%q}`, b64("r/vacant"))},
		"campaign again": {election + "campaign", contend("r/campaign", long)},
		"proclaim":       {election + "proclaim", lead("r/proclaim")},
		"stale proclaim": {election + "proclaim", fmt.Sprintf(`{"leader":{"key":%q,"rev":1,"lease":%d}}`, b64("r/lock/7"), lease)},
		"resign":         {election + "resign", lead("r/resign")},
		"new acquire":    {locks + "acquire", acquire("r/acquire", "1")},
		"acquire again":  {locks + "acquire", acquire("r/retry", "1")},
		"reenter":        {locks + "acquire", acquire("r/retry", "2")},
		"renew":          {locks + "renew", hold("r/renew") + `,"extend_time_ms":1200000}`},
		"release":        {locks + "release", hold("r/release") + "}"},
	}
}
