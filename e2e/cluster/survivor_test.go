//go:build integration

package cluster

import (
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// administer runs a latchkey command with all endpoints.
func (c *cluster) administer(command string) (string, error) {
	bin, err := harness.Server()
	if err != nil {
		return "", err
	}
	endpoints := c.Nodes[0].Client + "," + c.Nodes[1].Client + "," + c.Nodes[2].Client
	out, err := exec.CommandContext(c.bound(), bin, append(strings.Fields(command), "--endpoints", endpoints)...).CombinedOutput()
	return string(out), err
}

func TestSurvivorIsPromptAndRecent(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil, "--initial-splits=p/m")
	for i := range 20 {
		_, err := c.clients[0].Put(c.bound(), fmt.Sprint("p/a", i), "v")
		c.must(err)
	}
	<-time.After(3 * time.Second) // the bound on a result's age
	c.must(c.Nodes[1].Freeze())
	c.must(c.Nodes[2].Freeze())
	<-time.After(200 * time.Millisecond) // a process does not stop at once
	read := func(when string) {
		if resp, err := c.clients[0].Get(c.bound(), "p/", clientv3.WithPrefix(), clientv3.WithSerializable()); err != nil || resp.Count != 20 {
			t.Errorf("%s: %v, %v", when, resp, err)
		}
	}
	read("without a quorum")
	_, err := c.Nodes[0].Terminate()
	c.must(err)
	c.must(c.Nodes[0].Launch())
	read("after a restart")

	var commands sync.WaitGroup
	for command, fails := range map[string]bool{
		"shard split q": true, "shard merge p/m": true, "shard move 2 n1 n2": true, "placement pause": true, "placement drain n2": true,
		"quota remove q": true, "upgrade finalize": true, "member remove n2": true, "member allow n9": true, "check": true,
		"undo find p/": true, "locks ls": true, "usage": false,
		"shard list": false, "placement status": false, "quota list": false, "upgrade status": false, "member list": false,
	} {
		commands.Go(func() {
			began := time.Now()
			out, err := c.administer(command)
			t.Logf("%s: %v", command, time.Since(began))
			if (err != nil) != fails || fails && !strings.Contains(out, "no quorum") || time.Since(began) > 12*time.Second {
				t.Errorf("%s ended after %v: %v\n%s", command, time.Since(began), err, out)
			}
		})
	}
	commands.Wait()
	c.must(c.Nodes[1].Thaw())
	c.must(c.Nodes[2].Thaw())
}

func TestUpgradeStatusReachesMembersWithoutAQuorum(t *testing.T) {
	t.Parallel()
	c := layNodes(t, 1, nil, faults.Options{Nodes: 4})
	c.must(c.Start(c.bound()))
	c.must(c.Nodes[2].Freeze())
	c.must(c.Nodes[3].Freeze())
	<-time.After(5 * time.Second) // the others stop waiting for an election
	if out, err := c.administer("upgrade status"); err != nil || strings.Count(out, "no response") != 2 {
		t.Errorf("%v\n%s", err, out)
	}
	c.must(c.Nodes[2].Thaw())
	c.must(c.Nodes[3].Thaw())
}

func TestAdminCommandOutlastsAnElection(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	leader := c.Nodes[c.systemLeader()]
	c.must(leader.Freeze())
	if out, err := c.administer("placement pause"); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	c.must(leader.Thaw())
}
