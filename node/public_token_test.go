//go:build integration

package node

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/system"
)

// prepareAuth adds the root user, and returns a client that can enable authentication.
func (m *machine) prepareAuth(t *testing.T) *clientv3.Client {
	t.Helper()
	client := m.session(t, 0).Client()
	_, err := client.UserAdd(t.Context(), "root", "password")
	check(t, err)
	_, err = client.UserGrantRole(t.Context(), "root", "root")
	check(t, err)
	return client
}

// expectClosed checks that knowing a token gives no access to any running node.
func (c *cluster) expectClosed(token string) {
	c.t.Helper()
	cfg := peer.Config{Secret: []byte(identity.PeerSecret(token, "")), Log: slog.New(slog.DiscardHandler), Timeout: 10 * time.Second}
	var members [][]string
	for _, m := range c.machines {
		members = append(members, []string{"http://" + m.peers})
	}
	for i, m := range c.machines {
		if _, member := m.accepts(c.t, token); member {
			c.t.Errorf("%s accepts the token %q from members", m.name, token)
		}
		retry := peer.Joining{PeerURLs: members[i], DataDirID: m.node.storage.dir.Identity().DataDirID, Version: system.Version, Members: members}
		automatic, repair, status := retry, retry, retry
		automatic.Name, repair.Repair, status.Status = m.name, new(peer.Repair), true
		for _, request := range []peer.Joining{retry, automatic, repair, status} {
			if _, _, err := peer.Join(c.t.Context(), cfg, members[i], request); err == nil || !strings.Contains(err.Error(), "token is public") {
				c.t.Errorf("%s responds to %+v with %v", m.name, request, err)
			}
		}
	}
}

func TestPublicTokenGivesNoAccess(t *testing.T) {
	t.Parallel()
	for _, token := range []string{config.DefaultClusterToken, "etcd-cluster-1\n"} {
		t.Run(token, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, "--initial-cluster-token", token, "--bcrypt-cost=4")
			c.start(c.machines...)
			_, err := c.machines[0].prepareAuth(t).AuthEnable(t.Context())
			check(t, err)
			c.expectClosed(token)

			// The members stay connected after a restart, and an added node still joins without a secret token.
			c.stop(c.machines[1])
			c.start(c.machines[1])
			c.grow("guest")
			c.expectClosed(token)
			c.finds(true)

			lost := c.machines[2]
			c.stop(lost)
			lost.wipe()
			if err := lost.launch(nil); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "another data directory") {
				t.Errorf("a node with an empty directory: %v", err)
			}
		})
	}
}

func TestAuthEnableNeedsTheRandomSecret(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--bcrypt-cost=4")
	c.start(c.machines[:2]...)
	client := c.machines[0].prepareAuth(t)
	_, err := client.AuthEnable(t.Context())
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "n2 does not respond") {
		t.Fatalf("without the third member: %v", err)
	}
	c.start(c.machines[2])
	<-c.machines[0].node.secrets.keyring.Closed()
	_, err = client.AuthEnable(t.Context())
	check(t, err)
	c.expectClosed(config.DefaultClusterToken)
}

func TestRestoredClusterReplacesItsPublicSecret(t *testing.T) {
	t.Parallel()
	old := newCluster(t, 1, "--bcrypt-cost=4")
	old.start(old.machines...)
	_, err := old.machines[0].prepareAuth(t).AuthEnable(t.Context())
	check(t, err)
	var file bytes.Buffer
	check(t, backup.Seal(&file, func(w io.Writer) error { return old.machines[0].node.router.WriteCurrentSnapshot(t.Context(), w) }))

	c := newCluster(t, 3)
	for _, m := range c.machines {
		cfg, err := config.Parse(m.flags, nil)
		check(t, err)
		check(t, Restore(cfg, m.state, copyOf(file.Bytes()), datadir.Restore{}))
	}
	c.start(c.machines[:2]...)
	c.finds(false, "is open to strangers: the cluster token is public", "n2 does not respond")
	if !c.machines[0].log.contains("bypass authentication") && !c.machines[1].log.contains("bypass authentication") {
		t.Error("no node has logged its exposure")
	}
	c.start(c.machines[2])
	c.finds(true)
	<-c.machines[0].node.secrets.keyring.Closed()
	c.expectClosed(config.DefaultClusterToken)
}
