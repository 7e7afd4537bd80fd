//go:build integration

package node

import (
	"bytes"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/test/freeport"
	"github.com/latchkey-db/latchkey/node/config"
)

const tokenSecret = "QwErTyUiOpAsDfGh"

func (c *cluster) changeUsersAsRoot(n *Node, requests ...*pb.InternalRaftRequest) {
	c.t.Helper()
	for _, r := range requests {
		r.Header = &pb.RequestHeader{Username: auth.Root}
		check(c.t, n.router.ChangeUsers(c.t.Context(), r))
	}
}

// startWithLogins starts the cluster with auth, and returns the tokens of root and of the user u.
func (c *cluster) startWithLogins() (root, user string) {
	c.t.Helper()
	c.start(c.machines...)
	n := c.machines[0].node
	c.changeUsersAsRoot(n,
		&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: auth.Root}},
		&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "u"}},
		&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: auth.Root, Role: auth.Root}},
		&pb.InternalRaftRequest{AuthEnable: &pb.AuthEnableRequest{}},
	)
	root, err := n.router.Login(c.t.Context(), auth.Root, tokenSecret)
	check(c.t, err)
	user, err = n.router.Login(c.t.Context(), "u", "other")
	check(c.t, err)
	return root, user
}

func (m *machine) acceptsToken(token string) bool {
	_, ok := m.node.member.Tokens().Identify(token, 1)
	return ok
}

func TestTokenInUseIsValidAtEveryNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--auth-token-ttl", "4")
	used, unused := c.startWithLogins()
	began := time.Now()
	until(t, "the TTL has passed", func() bool { return !c.machines[0].acceptsToken(used) || time.Since(began) > 7*time.Second })
	for _, m := range c.machines {
		if !m.acceptsToken(used) || m.acceptsToken(unused) {
			t.Errorf("%s accepts the token in use: %v, the unused one: %v", m.name, m.acceptsToken(used), m.acceptsToken(unused))
		}
	}
}

// statusWith returns the HTTP status of a read with a token.
func (m *machine) statusWith(t *testing.T, token string) int {
	t.Helper()
	url := "http://" + m.node.Addrs()[0].String() + "/v3/kv/range"
	read, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(`{"key":"aw=="}`))
	check(t, err)
	read.Header.Set("Authorization", token)
	response, err := http.DefaultClient.Do(read)
	check(t, err)
	response.Body.Close()
	return response.StatusCode
}

func TestExpiredTokenStaysInvalidAfterARestart(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--auth-token-ttl", "2")
	live, _ := c.startWithLogins()
	m := c.machines[0]
	expired, err := m.node.router.Login(t.Context(), auth.Root, "expired")
	check(t, err)
	issued := time.Now()
	until(t, "the TTL has passed", func() bool { return !m.acceptsToken(live) || time.Since(issued) > 2*time.Second })
	if status := m.statusWith(t, expired); status != http.StatusUnauthorized {
		t.Fatalf("status %d with the expired token", status)
	}

	c.stop(m)
	c.start(m)
	if m.acceptsToken(expired) || !m.acceptsToken(live) {
		t.Errorf("the node accepts the expired token: %v, the live one: %v", m.acceptsToken(expired), m.acceptsToken(live))
	}
}

func TestTokenRevokedWhileANodeIsDown(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	revoked, kept := c.startWithLogins()
	left := c.machines[0]
	c.stop(left)
	c.changeUsersAsRoot(c.machines[1].node, &pb.InternalRaftRequest{AuthUserChangePassword: &pb.AuthUserChangePasswordRequest{Name: auth.Root}})
	c.stop(c.machines...)

	addrs, err := freeport.Addrs(1)
	check(t, err)
	ended := make(chan error, 1)
	go func() { ended <- left.launchOn(addrs[0], nil) }()
	answers(t, "http://"+addrs[0]+"/livez", http.StatusOK)
	read, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addrs[0]+"/v3/kv/range", strings.NewReader(`{"key":"aw==","serializable":true}`))
	check(t, err)
	read.Header.Set("Authorization", revoked)
	response, err := http.DefaultClient.Do(read)
	check(t, err)
	response.Body.Close()
	if response.StatusCode != http.StatusServiceUnavailable { // a rejection would make all clients log in
		t.Errorf("a read with the revoked token, without a quorum: %s", response.Status)
	}

	c.start(c.machines[1:]...)
	check(t, <-ended)
	for _, m := range c.machines {
		if m.acceptsToken(revoked) || !m.acceptsToken(kept) {
			t.Errorf("%s accepts the revoked token: %v, the other: %v", m.name, m.acceptsToken(revoked), m.acceptsToken(kept))
		}
	}
}

// A backup can predate a revocation, so it must not bring tokens back.
func TestRestoreEndsAllTokens(t *testing.T) {
	t.Parallel()
	from, to := newCluster(t, 1), newCluster(t, 1)
	old, _ := from.startWithLogins()
	file := saved(t, from.machines[0].node)
	from.stop(from.machines...)

	m := to.machines[0]
	cfg, err := config.Parse(m.flags, nil)
	check(t, err)
	check(t, Restore(cfg, m.state, copyOf(file), datadir.Restore{}))
	to.start(m)
	fresh, err := m.node.router.Login(t.Context(), auth.Root, "fresh")
	check(t, err)
	if m.acceptsToken(old) || !m.acceptsToken(fresh) {
		t.Errorf("the node accepts the old token: %v, a new one: %v", m.acceptsToken(old), m.acceptsToken(fresh))
	}
}

func TestNoFileContainsAToken(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.machines[0].dir = filepath.Join(t.TempDir(), "data")
	c.startWithLogins()
	c.stop(c.machines...)
	var all []byte
	check(t, filepath.WalkDir(c.machines[0].dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		all = append(all, content...)
		return err
	}))
	if !bytes.Contains(all, []byte(`{"user":"root",`)) {
		t.Fatal("the test did not find the login in the log")
	}
	if bytes.Contains(all, []byte(tokenSecret)) {
		t.Error("the data directory contains the token's secret")
	}
}
