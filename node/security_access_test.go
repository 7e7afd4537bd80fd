//go:build integration

package node

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/latchkey-db/latchkey/internal/test/freeport"
)

// logIn returns a user's JWT.
func (g *guarded) logIn(name, password string) string {
	g.t.Helper()
	var login struct{ Token string }
	text := g.want(http.StatusOK, "", "/v3/auth/authenticate", `{"name":"`+name+`","password":"`+password+`"}`)
	check(g.t, json.Unmarshal([]byte(text), &login))
	return login.Token
}

// want sends a request with a token, checks the response's status and returns its text.
func (g *guarded) want(want int, token, path, body string) string {
	g.t.Helper()
	var header []string
	if token != "" {
		header = []string{"Authorization", token}
	}
	status, text := g.request(nil, "http://"+g.plain+path, body, header...)
	if status != want {
		g.t.Errorf("%s %s: %d %.200s, want %d", path, body, status, text, want)
	}
	return text
}

func TestJWTEndsWithItsPassword(t *testing.T) {
	t.Parallel()
	g := startGuarded(t)
	wantRevoked := func(token string) {
		t.Helper()
		for path, body := range map[string]string{
			"/v3/auth/user/changepw": `{"name":"root","password":"second"}`, "/v3/auth/role/add": `{"name":"extra"}`,
			"/v3/auth/user/get": `{"name":"admin"}`, "/v3/auth/user/list": `{}`, "/v3/maintenance/hash": `{}`,
			"/v3/lease/grant": `{"TTL":60}`, "/v3/cluster/member/list": `{}`,
		} {
			if text := g.want(http.StatusBadRequest, token, path, body); !strings.Contains(text, "revision of auth store is old") {
				t.Errorf("%s: %.200s", path, text)
			}
		}
		g.want(http.StatusUnauthorized, token, "/api/v1/shards", "")
	}
	addAdmin := func(token string) {
		g.want(http.StatusOK, token, "/v3/auth/user/add", `{"name":"admin","password":"same"}`)
		g.want(http.StatusOK, token, "/v3/auth/user/grant", `{"user":"admin","role":"root"}`)
	}
	// One token serves for a series of changes, although the first one outdates it for keys.
	root := g.logIn("root", "root-password")
	g.want(http.StatusOK, root, "/api/v1/expiries", "")
	addAdmin(root)
	g.want(http.StatusUnauthorized, root, "/api/v1/expiries", "")

	admin := g.logIn("admin", "same")
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{g.plain}, Username: "admin", Password: "same", Logger: zap.NewNop()})
	check(t, err)
	defer etcd.Close()
	g.want(http.StatusOK, root, "/v3/auth/user/changepw", `{"name":"root","password":"second"}`)
	wantRevoked(root)

	root = g.logIn("root", "second")
	g.want(http.StatusOK, root, "/v3/auth/user/delete", `{"name":"admin"}`)
	wantRevoked(admin)
	addAdmin(root)
	wantRevoked(admin)

	// etcd's client has a valid password, so it logs in again.
	_, err = etcd.RoleAdd(t.Context(), "another")
	check(t, err)
}

func TestKeyNamesAreForReadersOfAllKeysAndTheMetricsPort(t *testing.T) {
	t.Parallel()
	addrs, err := freeport.Addrs(1)
	check(t, err)
	g := startGuarded(t, "--listen-metrics-urls=http://"+addrs[0])
	root := g.logIn("root", "root-password")
	g.want(http.StatusOK, root, "/v3/auth/role/add", `{"name":"oncall"}`)
	g.want(http.StatusOK, root, "/v3/auth/role/grant", `{"name":"oncall","perm":{"permType":"READ","key":"AA==","range_end":"AA=="}}`)
	g.want(http.StatusOK, root, "/v3/auth/user/add", `{"name":"oncall","password":"oncall-password"}`)
	g.want(http.StatusOK, root, "/v3/auth/user/grant", `{"user":"oncall","role":"oncall"}`)
	g.want(http.StatusOK, root, "/api/v1/quotas/set", `{"prefix":"acme/","max_keys":5}`)
	until(t, "the tenant at the metrics port", func() bool {
		_, text := g.request(nil, "http://"+addrs[0]+"/metrics", "")
		return strings.Contains(text, "acme/")
	})
	for token, named := range map[string]bool{
		"": false, "invalid": false, g.logIn("ann", "ann-password"): false,
		root: true, "Bearer " + root: true, g.logIn("oncall", "oncall-password"): true,
	} {
		text := g.want(http.StatusOK, token, "/metrics", "")
		if strings.Contains(text, "acme/") != named || !strings.Contains(text, "etcd_server_has_leader 1") {
			t.Errorf("with the token %q, want the tenant's name (%t) and the other series", token, named)
		}
	}
	for _, name := range []string{"root", "oncall", "ann"} {
		status, text := g.request(g.Client(g.CA.Issue(name, 2*time.Hour)), "https://"+g.secure+"/metrics", "")
		if status != http.StatusOK || strings.Contains(text, "acme/") != (name != "ann") {
			t.Errorf("with the certificate of %s: %d, names the tenant: %t", name, status, strings.Contains(text, "acme/"))
		}
	}
}

func TestBrowsersAreServedAtAdvertisedNames(t *testing.T) {
	t.Parallel()
	addrs, err := freeport.Addrs(1)
	check(t, err)
	g := startGuarded(t, "--listen-metrics-urls=http://"+addrs[0], "--host-whitelist=*", "--advertise-client-urls=http://n1.test:2379")
	for _, addr := range []string{g.plain, addrs[0]} {
		for host, want := range map[string]int{"n1.test:1": http.StatusOK, "allowed.test": http.StatusOK, "other.test": http.StatusMisdirectedRequest} {
			if status, _ := g.request(nil, "http://"+addr+"/metrics", "", "Host", host, "Accept-Language", "en"); status != want {
				t.Errorf("%s at %s: %d, want %d", host, addr, status, want)
			}
		}
	}
}
