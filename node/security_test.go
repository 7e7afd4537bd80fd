//go:build integration

package node

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/internal/test/freeport"
	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
)

const clusterToken = "a-token-that-no-page-shows"

// guarded is a node with authentication and the users root and ann, who has no role. It serves
// TLS with client certificates at one address, and plain text at another.
type guarded struct {
	*testcert.Files

	t             *testing.T
	node          *Node
	secure, plain string
	log           transcript
}

func startGuarded(t *testing.T, flags ...string) *guarded {
	t.Helper()
	addrs, err := freeport.Addrs(3)
	check(t, err)
	g := &guarded{Files: testcert.NewFiles(t), t: t, secure: addrs[0], plain: addrs[1]}
	testcert.Write(t, g.Path("jwt"), []byte("signing key"))
	urls, m := "https://"+g.secure+",http://"+g.plain, &machine{}
	c, err := config.Parse(append([]string{
		"--listen-client-urls", urls, "--advertise-client-urls", urls, "--listen-peer-urls", "http://" + addrs[2], "--bcrypt-cost=4",
		"--cert-file", g.Path("server.pem"), "--key-file", g.Path("server.key"), "--trusted-ca-file", g.Path("ca.pem"), "--client-cert-auth",
		"--auth-token", "jwt,sign-method=HS256,priv-key=" + g.Path("jwt"), "--initial-cluster-token", clusterToken,
		"--cors=http://allowed.test", "--host-whitelist=127.0.0.1", "--data-dir=/data",
	}, flags...), nil)
	check(t, err)
	m.wipe()
	m.node, err = Start(Options{Config: c, StateFS: m.state, RaftFS: m.raft, Log: slog.New(slog.NewTextHandler(&g.log, nil))})
	check(t, err)
	g.node = m.node
	t.Cleanup(func() { (&cluster{t: t}).stop(m) })
	users, ctx := pb.NewAuthClient(g.dial("root")), t.Context()
	succeed := func(_ any, err error) { check(t, err) }
	succeed(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "root-password"}))
	succeed(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "ann", Password: "ann-password"}))
	succeed(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	succeed(users.AuthEnable(ctx, &pb.AuthEnableRequest{}))
	return g
}

// dial connects with a certificate for a common name.
func (g *guarded) dial(name string) *grpc.ClientConn {
	conn, err := grpc.NewClient(g.secure, grpc.WithTransportCredentials(credentials.NewTLS(g.Client(g.CA.Issue(name, 2*time.Hour)))))
	check(g.t, err)
	g.t.Cleanup(func() { conn.Close() })
	return conn
}

// request sends a POST, or a GET if the body is empty. header holds names and values.
func (g *guarded) request(client *tls.Config, url, body string, header ...string) (status int, response string) {
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	r, err := http.NewRequestWithContext(g.t.Context(), method, url, strings.NewReader(body))
	check(g.t, err)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	r.Host = r.Header.Get("Host")
	resp, err := (&http.Transport{TLSClientConfig: client, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	check(g.t, err)
	return resp.StatusCode, string(text)
}

// TestSecurityPage checks refusals that docs/operate/security.md promises.
func TestSecurityPage(t *testing.T) {
	t.Parallel()
	g := startGuarded(t)
	g.checkCredentials()
	g.checkRootCalls()
	g.checkAnonymousPages()
	g.checkBrowsers()
	for range 3 {
		if status, _ := g.request(g.Client(g.CA.Issue("ann", time.Minute)), "https://"+g.secure+"/version", ""); status != 0 {
			t.Errorf("an expired certificate got status %d", status)
		}
	}
	until(t, "the expired certificate in the log", func() bool { return g.log.contains("certificate has expired") })
	for _, secret := range []string{clusterToken, identity.PeerSecret(clusterToken, ""), "root-password", "ann-password"} {
		if g.log.contains(secret) {
			t.Errorf("the log shows %s", secret)
		}
	}
	g.log.mu.Lock()
	defer g.log.mu.Unlock()
	if n := strings.Count(g.log.text.String(), "rejected a client's TLS connection"); n != 1 {
		t.Errorf("%d warnings of rejected clients, want 1", n)
	}
}

func (g *guarded) checkCredentials() {
	t := g.t
	put := func(ctx context.Context, name string, want error) {
		t.Helper()
		if _, err := pb.NewKVClient(g.dial(name)).Put(ctx, &pb.PutRequest{Key: []byte("k")}); !errors.Is(err, want) {
			t.Errorf("a put with a certificate for %s: %v, want %v", name, err, want)
		}
	}
	put(t.Context(), "root", nil)
	put(t.Context(), "ann", rpctypes.ErrGRPCPermissionDenied)
	put(t.Context(), "nobody", rpctypes.ErrGRPCPermissionDenied)
	for path, body := range map[string]string{
		"/v3/kv/put":            `{"key":"aw=="}`,
		"/api/v1/locks/acquire": `{"lock_key":"k","client_id":"c","lease_time_ms":10000}`,
	} {
		if _, text := g.request(g.Client(g.CA.Issue("root", 2*time.Hour)), "https://"+g.secure+path, body); !strings.Contains(text, "does not accept a client certificate's common name") {
			t.Errorf("%s with root's certificate and no token: %s", path, text)
		}
	}
	users := pb.NewAuthClient(g.dial("root"))
	if _, err := users.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "root", Password: "wrong"}); !errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
		t.Errorf("a wrong password: %v", err)
	}
	login, err := users.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "root", Password: "root-password"})
	check(t, err)
	jwt := metadata.AppendToOutgoingContext(t.Context(), rpctypes.TokenFieldNameGRPC, login.GetToken())
	put(jwt, "ann", nil)
	_, err = users.RoleAdd(t.Context(), &pb.AuthRoleAddRequest{Name: "other"})
	check(t, err)
	put(jwt, "ann", rpctypes.ErrGRPCAuthOldRevision)
}

func (g *guarded) checkRootCalls() {
	t, ann := g.t, g.dial("ann")
	_, addErr := pb.NewClusterClient(ann).MemberAdd(t.Context(), &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true})
	backup, err := pb.NewMaintenanceClient(ann).Snapshot(t.Context(), &pb.SnapshotRequest{})
	check(t, err)
	_, backupErr := backup.Recv()
	for _, err := range []error{addErr, backupErr} {
		if err == nil || !strings.Contains(err.Error(), "permission denied") {
			t.Errorf("a call that needs the root role: %v", err)
		}
	}
}

func (g *guarded) checkAnonymousPages() {
	for _, path := range []string{"/health", "/livez", "/readyz", "/version", "/metrics", "/debug/vars"} {
		status, text := g.request(nil, "http://"+g.plain+path, "")
		if status != http.StatusOK || strings.Contains(text, clusterToken) || strings.Contains(text, identity.PeerSecret(clusterToken, "")) {
			g.t.Errorf("%s: %d %s", path, status, text)
		}
	}
	if status, _ := g.request(nil, "http://"+g.plain+"/debug/pprof/", ""); status != http.StatusNotFound {
		g.t.Errorf("profiles without --enable-pprof: %d", status)
	}
}

func (g *guarded) checkBrowsers() {
	const login = `{"name":"ann","password":"ann-password"}`
	const foreign = "http://other.test"
	for _, test := range []struct {
		path, body string
		header     []string
		want       int
	}{
		{"/v3/auth/authenticate", login, nil, http.StatusOK},
		{"/v3/auth/authenticate", login, []string{"Origin", "http://allowed.test"}, http.StatusOK},
		{"/v3/auth/authenticate", login, []string{"Origin", foreign}, http.StatusForbidden},
		{"/api/v1/locks/acquire", "{}", []string{"Origin", foreign}, http.StatusForbidden},
		{"/v3/watch", "", []string{"Origin", foreign, "Connection", "Upgrade", "Upgrade", "websocket"}, http.StatusForbidden},
	} {
		if status, text := g.request(nil, "http://"+g.plain+test.path, test.body, test.header...); status != test.want {
			g.t.Errorf("%s with %q: %d %s, want %d", test.path, test.header, status, text, test.want)
		}
	}
	if status, text := g.request(nil, "http://"+g.plain+"/v3/auth/authenticate", login, "Host", "rebound.test"); status != http.StatusMisdirectedRequest {
		g.t.Errorf("a host that --host-whitelist does not list: %d %s", status, text)
	}
}

// The remedy for a leaked token: a cluster that is restored with a new token rejects the old one.
func TestRestoreReplacesTheToken(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--initial-cluster-token", "leaked")
	first := c.machines[0]
	first.flags = append(first.flags, "--initial-cluster-token", "replacement")
	c.restore(first)
	first.flags = first.flags[:len(first.flags)-2] // the restored directory overrides a stale flag
	c.start(first)
	m, _ := c.add("second", true)
	if err := m.launch(nil, "--initial-cluster-token", "leaked"); !errors.Is(err, ErrRefused) {
		t.Fatalf("a join with the leaked token: %v", err)
	}
	check(t, m.launch(nil, "--initial-cluster-token", "replacement"))
	if id := first.node.storage.dir.Identity(); !id.ChecksAddresses || id.PeerSecret == identity.PeerSecret("leaked", id.Salt) {
		t.Errorf("the restored identity: %+v", id)
	}
}
