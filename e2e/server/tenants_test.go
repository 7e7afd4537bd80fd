//go:build integration

package server

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

const quotasPath, setQuotaPath, removeQuotaPath = "/api/v1/quotas", "/api/v1/quotas/set", "/api/v1/quotas/remove"

func TestQuotaAdministration(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t), t}
	for body, text := range map[string]string{
		`{"max_keys":1}`:                "either prefix or prefix_base64",
		`{"prefix":"a"}`:                "it needs a limit",
		`{"prefix":"a","max_bytes":-1}`: "negative",
		`{"max_keys":1,"prefix":"` + strings.Repeat("a", 257) + `"}`: "1 to 256 bytes",
	} {
		a.want(400, text, setQuotaPath, body)
	}
	a.want(404, "no quota has this prefix", removeQuotaPath, `{"prefix":"a"}`)
	a.run(2, "give --bytes", "quota", "set", "a/")
	a.run(2, "such as 100MiB", "quota", "set", "a/", "--bytes", "big")
	a.Put("a/1", "value")
	a.run(0, `"a/" +8 B of 1.0 KiB +1 of 1 +0 +log-only`, "quota", "set", "a/", "--bytes", "1KiB", "--keys", "1", "--log-only")
	a.Put("a/2", "value")
	a.run(0, `"a/" +16 B +2 of 1 +\d+ +enforce`, "quota", "set", "a/", "--bytes", "0", "--log-only=false")
	a.run(0, `"a/" +16 B +2 of 1 +\d+ +enforce +off`, "quota", "set", "a/", "--long-wait", "off")
	a.run(0, `"named/" +- +- +- +- +30s`, "quota", "set", "named/", "--long-wait", "30s")
	a.run(0, `"a/"`, "quota", "remove", "named/")
	a.want(200, `{"prefix_base64":"/w==","max_bytes":9,`, setQuotaPath, `{"prefix_base64":"/w==","max_bytes":9}`)
	a.want(429, `prefix \"a/\" is limited to 1 keys`, "/v3/kv/put", `{"key":"YS8z"}`)
	for _, series := range []string{
		`limit{limit="bytes",prefix="\\xff"} 9`, `usage{limit="keys",prefix="a/"} 2`, `exceeded_total{limit="keys",prefix="a/"} 1`,
	} {
		a.want(200, "latchkey_quota_"+series, "/metrics", "")
	}
	a.run(0, "LONG WAIT\nff ", "quota", "remove", "--hex", "612f")
	a.run(1, "no quota has this prefix", "quota", "remove", "a/")
	a.run(0, `^{"quotas":\[{"prefix_base64":"/w=="`, "quota", "list", "--json")
	a.Put("a/3", "value")
}

func TestATenantOverItsQuotaKeepsItsLocks(t *testing.T) {
	t.Parallel()
	// The queue of a/steps spans two shards, so its commands run as transactions.
	a := shardAdmin{harness.Serve(t, "--initial-splits", "a/steps/0"), t}
	const locks = "/api/v1/locks/"
	acquire := func(name, id string) string {
		return fmt.Sprintf(`{"lock_key":%q,"client_id":"c","request_id":%q,"lease_time_ms":600000}`, name, id)
	}
	for _, name := range []string{"a/command", "a/steps"} {
		a.want(200, "", setQuotaPath, `{"prefix":"a/","max_keys":1,"max_bytes":0}`)
		_, granted := a.call(locks+"acquire", acquire(name, "1"))
		token := regexp.MustCompile(`"fencing_token":\d+`).FindString(granted)
		leases := len(a.Leases())
		a.want(507, "is limited to 1 keys", locks+"acquire", strings.Replace(acquire(name, "3"), `"c"`, `"d","block_time_ms":1000`, 1))
		for _, path := range []string{"/v3/lock/lock", "/v3/election/campaign"} {
			a.want(429, "is limited to 1 keys", path, `{"name":"YS8x"}`)
		}
		if len(a.Leases()) != leases {
			t.Errorf("%s: a rejected acquire left a lease", name)
		}
		a.want(200, "", setQuotaPath, `{"prefix":"a/","max_bytes":1}`)
		a.want(200, token, locks+"acquire", acquire(name, "1"))
		a.want(200, token, locks+"acquire", acquire(name, "2"))
		held := fmt.Sprintf(`{"lock_key":%q,"client_id":"c",%s`, name, token)
		a.want(200, "", locks+"renew", held+`,"extend_time_ms":1200000}`)
		a.want(200, "", locks+"release", held+`,"request_id":"2"}`)
		a.want(200, "", locks+"release", held+`,"request_id":"1"}`)
	}

	exceedWriteRate(t, a)
	for path, body := range map[string]string{locks + "acquire": acquire("r/lock", "1"), "/v3/kv/put": `{"key":"ci8x"}`} {
		resp, err := http.Post("http://"+a.Addr+path, "application/json", strings.NewReader(body))
		harness.Must(t, resp, err).Body.Close()
		if after := resp.Header.Get("Retry-After"); resp.StatusCode != http.StatusTooManyRequests || len(after) != 2 {
			t.Errorf("%s: status %d, Retry-After %q", path, resp.StatusCode, after)
		}
	}
	a.DeletePrefix("r/")
}

func TestLockCommandNamesTheRateQuota(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t), t}
	exceedWriteRate(t, a)
	for _, wait := range []string{"--wait=0", "--wait=2s"} {
		a.run(1, "did not accept the request in time\n.*refused an attempt: .*quota exceeded", "lock", "r/lock", wait, "--command-timeout=3s")
	}
}

// exceedWriteRate limits "r/" to one write per second, and uses up more than a minute of that.
func exceedWriteRate(t *testing.T, a shardAdmin) {
	t.Helper()
	a.want(200, "", setQuotaPath, `{"prefix":"r/","max_writes_per_second":1}`)
	var puts []clientv3.Op
	for i := range 99 {
		puts = append(puts, clientv3.OpPut(fmt.Sprint("r/", i), ""))
	}
	_, err := a.C.Txn(a.Bound()).Then(puts...).Commit()
	harness.Must(t, 0, err)
}

func TestALockSetMayExceedTheWriteRate(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, "--initial-splits", "r/5/0"), t}
	a.want(200, "", setQuotaPath, `{"prefix":"r/","max_writes_per_second":1}`)
	names := `"r/0"`
	for i := 1; i < 64; i++ {
		names += fmt.Sprintf(`,"r/%d"`, i)
	}
	a.want(200, `"acquired":true`, "/api/v1/locks/acquire", `{"client_id":"c","lease_time_ms":600000,"keys":[`+names+`]}`)
	// The debt lasts a minute. A lock outside the prefix does not exempt the rest of its set.
	a.want(429, "writes per second", "/api/v1/locks/acquire", `{"client_id":"c","lease_time_ms":600000,"keys":["a","r/a"]}`)
}

func TestPermissionsAreCheckedBeforeTenantQuotas(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, "--bcrypt-cost=4"), t}
	must := func(_ any, err error) { t.Helper(); harness.Must(t, 0, err) }
	for _, name := range []string{"root", "app"} {
		must(a.C.RoleAdd(a.Bound(), name))
		must(a.C.UserAdd(a.Bound(), name, "secret"))
		must(a.C.UserGrantRole(a.Bound(), name, name))
	}
	must(a.C.RoleGrantPermission(a.Bound(), "app", "a/1", "a/3", clientv3.PermissionType(clientv3.PermWrite)))
	must(a.C.AuthEnable(a.Bound()))
	a.run(0, "0 of 1", "quota", "set", "a/", "--keys", "1", "--user", "root:secret")
	login, err := a.C.Authenticate(a.Bound(), "app", "secret")
	must(login, err)
	// The keys are a/1, a/2 and a/3. The evaluation must not need the caller's permission to read.
	a.want(200, "revision", "/v3/kv/put", `{"key":"YS8x"}`, "Authorization", login.Token)
	a.want(429, "quota exceeded", "/v3/kv/put", `{"key":"YS8y"}`, "Authorization", login.Token)
	a.want(403, "permission denied", "/v3/kv/put", `{"key":"YS8z"}`, "Authorization", login.Token)
}

func TestOverwritesOfATenantRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, "--quota-backend-bytes=1000000", "--compact-near-quota=false"), t}
	a.want(200, "", setQuotaPath, `{"prefix":"a/","max_bytes":100000}`)
	_, err := a.KV.Put(a.Bound(), &pb.PutRequest{Key: []byte("a/1"), Value: make([]byte, 1000000)})
	if !strings.Contains(fmt.Sprint(err), "limited to 100000 bytes;") {
		t.Errorf("a put beyond both quotas: %v", err)
	}
	a.Put("a/1", strings.Repeat("v", 50000))
	for err = nil; err == nil; {
		_, err = a.KV.Put(a.Bound(), &pb.PutRequest{Key: []byte("a/1"), IgnoreValue: true})
	}
	if !strings.Contains(err.Error(), "bytes of history") {
		t.Errorf("endless overwrites: %v", err)
	}
	a.Compact(a.Put("other", "value"))
	a.Put("a/1", "value")
}

func TestTheStoreQuotaCountsIgnoredValues(t *testing.T) {
	t.Parallel()
	const quota = 1000000
	s := harness.Serve(t, fmt.Sprint("--quota-backend-bytes=", quota), "--compact-near-quota=false")
	var touches []clientv3.Op
	for i := range 6 {
		s.Put(fmt.Sprint(i), strings.Repeat("v", quota/10))
		touches = append(touches, clientv3.OpPut(fmt.Sprint(i), "", clientv3.WithIgnoreValue()))
	}
	if _, err := s.C.Txn(s.Bound()).Then(touches...).Commit(); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("a transaction that doubles the store: %v", err)
	}
	_, err := s.C.AlarmDisarm(s.Bound(), &clientv3.AlarmMember{})
	harness.Must(t, 0, err)
	ctx := s.Bound()
	var wg sync.WaitGroup
	for range 200 {
		wg.Go(func() { _, _ = s.KV.Put(ctx, &pb.PutRequest{Key: []byte("0"), IgnoreValue: true}) })
	}
	wg.Wait()
	status, err := s.Maintenance.Status(ctx, &pb.StatusRequest{})
	if size := harness.Must(t, status, err).DbSize; size > quota {
		t.Errorf("the store has %d bytes", size)
	}
}

// TestQuotaGuide runs the quota commands of docs/operate/overload.md.
func TestQuotaGuide(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t)
	page := harness.OpenPage(t, "operate/overload.md", "localhost:2379", s.Addr)
	page.Env = append(page.Env, "ETCDCTL_ENDPOINTS="+s.Addr, "ETCDCTL_COMMAND_TIMEOUT=30s")
	if out := page.Run("quotas"); !regexp.MustCompile(`0 of 500 +enforce +default\nPREFIX.*\n$`).MatchString(out) {
		t.Errorf("the commands printed %s", out)
	}
}
