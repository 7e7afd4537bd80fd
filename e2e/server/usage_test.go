//go:build integration

package server

import (
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// A bystander has the most live bytes, while another user fills the store with the history of a deleted key.
func TestUsageNamesWhoFilledTheStore(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient, "--bcrypt-cost=4", "--quota-backend-bytes=4194304", "--initial-splits=c", "--auto-compaction-retention=1h"), t}
	must := func(_ any, err error) { t.Helper(); harness.Must(t, 0, err) }
	a.Put("bystander/big", strings.Repeat("x", 500<<10))
	for _, name := range []string{"root", "app"} {
		must(a.C.RoleAdd(a.Bound(), name))
		must(a.C.UserAdd(a.Bound(), name, "secret"))
		must(a.C.UserGrantRole(a.Bound(), name, name))
	}
	must(a.C.RoleGrantPermission(a.Bound(), "app", "\x00", "\x00", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(a.C.AuthEnable(a.Bound()))
	app, err := clientv3.New(clientv3.Config{Endpoints: []string{a.Addr}, Username: "app", Password: "secret"})
	defer harness.Must(t, app, err).Close()

	locks := client.New(app)
	session, err := locks.Open(a.Bound(), time.Minute)
	must(session, err)
	for range 100 {
		held, err := session.Acquire(a.Bound(), "locks/busy")
		must(0, harness.Must(t, held, err).Release(a.Bound()))
	}
	must(0, locks.Close(a.Bound()))
	for err == nil {
		_, err = app.Put(a.Bound(), "jobs/status/1", strings.Repeat("x", 100<<10))
	}
	if !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Fatal(err)
	}
	must(app.Delete(a.Bound(), "jobs/status/1"))

	const root = "--user=root:secret"
	a.run(0, `KEYS\n"bystander/" +500 KiB +1\n\nHistory\n.*\n"jobs/" .*MiB.*\n"locks/" .* 200\n\n.*\n.*\n"jobs/" (?s:.*)USER.*\n"app" .*MiB`, "usage", root)
	a.run(0, `VERSIONS\n"jobs/status/" (?s:.*)USER.*\n"app" .*\n\n$`, "usage", "jobs/", root)
	a.run(0, `^Writes.*\n.*\n"locks/" .* 2\d\d\n\(others\)`, "usage", "--by-count", "--writes-only", "--limit=1", root)
	a.run(0, `"users":{"rows":\[{"name":"app","name_base64":"YXBw","count":2\d\d,.*"warnings":\[\]`, "usage", "locks/", "--json", root)
	a.want(401, "user name is empty", "/api/v1/usage", "{}")
}

func TestUsageOfEachKindOfWrite(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient), t}
	a.Put("\x1b[2J\n\xff/k", "")
	a.run(0, `KEYS\n"\\x1b\[2J\\n\\xff/" `, "usage")
	a.run(0, "KEYS\n1b5b324a0aff2f6b ", "usage", "--hex", "1b5b324a0aff2f")
	for range 2 { // the second attempt fails its comparison
		_, err := a.C.Txn(a.Bound()).If(clientv3.Compare(clientv3.Version("t/a"), "=", 0)).
			Then(clientv3.OpPut("t/a", "1"), clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("t/b", "22")}, nil)).Commit()
		harness.Must(t, 0, err)
	}
	a.DeletePrefix("t/")
	a.run(0, `WRITES\n"t/b" +5 B +1\n"t/" +4 B +2\n"t/a" +4 B +2\n`, "usage", "t/")
	a.want(200, "", "/api/v1/locks/acquire", `{"lock_key":"l/api","client_id":"c","lease_time_ms":600000}`)
	a.want(200, "", "/v3/lock/lock", `{"name":"bC9ldGNk"}`)
	a.run(0, `WRITES\n("l/(api|etcd)/" .* 1\n){2}`, "usage", "l/")
	a.run(0, `KEYS\n"l/api/" (?s:.*)warning: writes are counted only`, "usage", "l/a")
	for _, body := range []string{`{"limit":101}`, `{"window_seconds":-1}`, `{"prefix":"` + strings.Repeat("a", 1025) + `"}`} {
		a.want(400, "must", "/api/v1/usage", body)
	}
}
