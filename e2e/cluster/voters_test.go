//go:build integration

package cluster

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Two of five nodes lose their votes under load. Then all are killed, and the cluster is recovered from their directories.
func TestSystemVoters(t *testing.T) {
	c := layNodes(t, 2, nil, faults.Options{Nodes: 5, Args: []string{"--replication-factor", "3"}})
	c.must(c.Start(c.bound()))
	c.awaitFactor(3)
	_, err := c.clients[0].UserAdd(c.bound(), "alice", "secret")
	c.must(err)
	l := c.load()
	l.run()
	defer l.end()
	for args, want := range map[string]string{
		"--system-voters 1": "odd number of at least 3", "--system-voters 4": "odd number of at least 3",
		"--system-voters 3 --replication-factor 0": "needs a replication factor",
		"--system-voters 3 --replication-factor 5": "raise the system voters",
	} {
		c.awaitOutput(want, strings.Fields("placement set "+args)...)
	}
	c.awaitOutput(`System voters: +3`, "placement", "set", "--system-voters", "3")
	c.awaitCheck("", 0, `voters are n\d,n\d,n\d\. It stops if 2 of them`)
	c.awaitOutput(`standby.*standby`, "placement", "status")

	check, err := latchkeyv1.NewChecksClient(c.clients[0].ActiveConnection()).CheckCluster(c.bound(), &latchkeyv1.CheckClusterRequest{})
	c.must(err)
	voters := check.GetSystemVoters()
	c.awaitCheck("--stop "+voters[0]+" --stop "+voters[1], 1, `Blocker[^\n]*system shard`)
	standby := c.Nodes[slices.IndexFunc(c.Nodes, func(n *faults.Node) bool { return !slices.Contains(voters, n.Name) })]
	c.until("move-leader refuses a standby", func(ctx context.Context) error {
		_, err := c.clients[c.systemLeader()].MoveLeader(ctx, c.idOf(c.clients[0], standby))
		if errors.Is(err, rpctypes.ErrBadLeaderTransferee) {
			return nil
		}
		return errors.Join(err, errors.New("not refused"))
	})

	output := filepath.Join(c.dir, "recovered.db")
	args := []string{"recover", "--output", output}
	for _, n := range c.Nodes {
		c.must(n.Kill())
		if n.Name != voters[0] {
			args = append(args, filepath.Join(c.dir, n.Name))
		}
	}
	l.end()
	c.awaitOutput("no acknowledged write is missing", args...)
	c.awaitOutput(`System voters: +3`, "snapshot", "status", output)
	p := &harness.Process{T: t, Dir: output + ".latchkey", Addr: harness.FreeAddr(t)}
	c.awaitOutput("(?i)restored", "snapshot", "restore", output, "--data-dir", p.Dir)
	p.Start()
	defer p.Kill()
	l.check(p, true)
}

// Simple tokens exist only in memory, and a demotion restarts the replica that received them.
func TestTokenSurvivesADemotion(t *testing.T) {
	t.Parallel()
	c := layNodes(t, 1, nil, faults.Options{Nodes: 4, Args: []string{"--replication-factor", "3"}})
	c.must(c.Start(c.bound()))
	_, err := c.clients[0].UserAdd(c.bound(), "root", "secret")
	c.must(err)
	_, err = c.clients[0].UserGrantRole(c.bound(), "root", "root")
	c.must(err)
	login, err := c.enableAuth(0).Authenticate(c.bound(), "root", "secret")
	c.must(err)
	c.awaitOutput(`System voters: +3`, "placement", "set", "--system-voters", "3", "--user", "root:secret")
	c.awaitCheck("--user root:secret", 0, `voters are n\d,n\d,n\d\.`)
	for _, client := range c.clients {
		c.until("a read with the earlier token", func(ctx context.Context) error {
			ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
			_, err := pb.NewKVClient(client.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
			return err
		})
	}
}
