//go:build integration

package node

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

func connect(t *testing.T, m *machine) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(m.node.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// expiredHolders returns "lock holder" for each expiry of a response, sorted.
func expiredHolders(resp object) (all []string) {
	for i := 0; len(resp.in("expiries", i)) > 0; i++ {
		e := resp.in("expiries", i)
		all = append(all, fmt.Sprint(e["lock_key"], " ", e["holder_name"], " ", e["value"]))
	}
	slices.Sort(all)
	return all
}

// Every node lists each expired holder once, also for shards that it does not store and for a lease that spans shards.
func TestExpiriesOfAPartlyReplicatedCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4, "--replication-factor=3", "--initial-splits=m")
	c.startPaused()
	u, ctx, conn := &lockUser{T: t, c: c}, t.Context(), connect(t, c.machines[0])
	post := func(path, format string, args ...any) object {
		return u.call(http.StatusOK, http.MethodPost, path, fmt.Sprintf(format, args...))
	}
	released := post("locks/acquire", `{"lock_key":"released","lease_time_ms":60000}`)
	post("locks/release", `{"lock_key":"released","fencing_token":%d}`, released.num("fencing_token"))
	closed := post("sessions", `{"ttl_ms":60000}`)["session_id"]
	for _, name := range []string{"closed", "revoked"} {
		post("locks/acquire", `{"lock_key":%q,"session_id":%q}`, name, closed)
	}
	post("sessions/close", `{"session_id":%q}`, closed)

	own := post("locks/acquire", `{"lock_key":"own","holder_name":"web:1","lease_time_ms":2000,"lock_delay_ms":1000}`)
	session := post("sessions", `{"ttl_ms":5000}`)["session_id"]
	for _, name := range []string{"a", "z"} {
		post("locks/acquire", `{"lock_key":%q,"holder_name":"web:2","session_id":%q}`, name, session)
	}
	lease, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 5})
	check(t, err)
	campaign := &v3electionpb.CampaignRequest{Name: []byte("leader"), Lease: lease.GetID(), Value: []byte("10.0.0.1")}
	check(t, errorOf(v3electionpb.NewElectionClient(conn).Campaign(ctx, campaign)))
	if leader := u.call(http.StatusOK, http.MethodGet, "locks/leader?details=true", "").in("holders", 0); leader["value"] != "10.0.0.1" {
		t.Errorf("the leader is %v", leader)
	}
	post("locks/acquire", `{"lock_key":"busy","lease_time_ms":600000}`)
	c.write(fmt.Sprintf("busy/%x", lease.GetID()), "a waiter", lease.GetID())
	c.write("plain/1", "no entry", lease.GetID())

	want := []string{"a web:2 <nil>", "leader <nil> 10.0.0.1", "own web:1 <nil>", "z web:2 <nil>"}
	list := func(query string) object { return u.call(http.StatusOK, http.MethodGet, "expiries"+query, "") }
	until(t, "the expiries", func() bool { return len(expiredHolders(list(""))) >= len(want) })
	for range c.machines {
		if got := expiredHolders(list("")); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	until(t, "the count of the same expiries", func() bool {
		counted := 0
		for _, m := range c.machines {
			_, page, _ := m.get(t, "/metrics")
			_, sample, _ := strings.Cut(page, `latchkey_lock_expiries_total{prefix=""} `)
			var n int
			check(t, errorOf(fmt.Sscan(sample, &n)))
			counted += n
		}
		return counted == len(want)
	})
	if e := list("?lock_key=own").in("expiries", 0); e.num("fencing_token") != own.num("fencing_token") || e.num("held_ms") < 1000 {
		t.Errorf("the expiry of own is %v", e)
	}
	if page := list("?limit=1"); len(expiredHolders(page)) != 1 || page["more"] != true {
		t.Errorf("with a limit: %v", page)
	}
	line := fmt.Sprintf("lock=own holder=web:1 token=%d held=", own.num("fencing_token"))
	until(t, "a log line", func() bool {
		return slices.ContainsFunc(c.machines, func(m *machine) bool { return m.log.contains(line) })
	})
}

func TestExpiriesFollowPermissions(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t, 1, "--bcrypt-cost=4"), t.Context()
	c.start(c.machines...)
	u, users := &lockUser{T: t, c: c}, pb.NewAuthClient(connect(t, c.machines[0]))
	for _, name := range []string{"mine/a", "mine2/a", "other/a"} {
		u.call(http.StatusOK, http.MethodPost, "locks/acquire", fmt.Sprintf(`{"lock_key":%q,"lease_time_ms":1000}`, name))
	}
	until(t, "the expiries", func() bool { return len(expiredHolders(u.call(http.StatusOK, http.MethodGet, "expiries", ""))) == 3 })
	for _, name := range []string{"root", "u"} {
		check(t, errorOf(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name})))
		check(t, errorOf(users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})))
		check(t, errorOf(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})))
	}
	mine := &authpb.Permission{PermType: authpb.Permission_READ, Key: []byte("mine/"), RangeEnd: []byte("mine0")}
	check(t, errorOf(users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "u", Perm: mine})))
	check(t, errorOf(users.AuthEnable(ctx, new(pb.AuthEnableRequest))))

	u.call(http.StatusUnauthorized, http.MethodGet, "expiries", "")
	for _, tc := range []struct {
		user, query string
		want        int
	}{{"root", "", 3}, {"root", "?prefix=mine", 2}, {"u", "", 1}, {"u", "?limit=1", 1}, {"u", "?lock_key=other/a", 0}} {
		login, err := users.Authenticate(ctx, &pb.AuthenticateRequest{Name: tc.user, Password: tc.user})
		check(t, err)
		code, resp, err := send(ctx, login.GetToken(), http.MethodGet, u.next()+"/api/v1/expiries"+tc.query, "")
		if err != nil || code != http.StatusOK || len(expiredHolders(resp)) != tc.want || resp["more"] != false {
			t.Errorf("%+v: %d %v, %v", tc, code, resp, err)
		}
	}
}
