//go:build integration

package node

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// A node can still join with the URLs that the list shows.
func TestMemberListsOmitCredentials(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--advertise-client-urls=http://u:hunter2@127.0.0.1:1")
	first, second := c.machines[0], c.machineFor("n1")
	secret := "http://u:hunter2@" + first.peers
	first.flags = append(first.flags, "--initial-advertise-peer-urls="+secret, "--initial-cluster=n0="+secret)
	c.start(first)
	omits := func(response fmt.Stringer, err error) {
		t.Helper()
		check(t, err)
		if text := response.String(); strings.Contains(text, "hunter2") || !strings.Contains(text, "http://"+second.peers) {
			t.Errorf("%T: %s", response, text)
		}
	}
	ctx, conn := t.Context(), first.plainConn(t)
	omits(pb.NewClusterClient(conn).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://u:hunter2@" + second.peers}, IsLearner: true}))
	second.flags = append(second.flags, "--name=n1", "--data-dir=/n1", "--heartbeat-interval=50", "--election-timeout=500",
		"--listen-peer-urls=http://"+second.peers, "--initial-advertise-peer-urls=http://"+second.peers,
		"--initial-cluster-state=existing", fmt.Sprintf("--initial-cluster=n0=http://%s,n1=http://%s", first.peers, second.peers))
	c.start(second)
	c.stop(second)
	omits(pb.NewClusterClient(conn).MemberList(ctx, new(pb.MemberListRequest)))
	omits(latchkeyv1.NewMembersClient(conn).ListMembers(ctx, new(latchkeyv1.ListMembersRequest)))
	omits(latchkeyv1.NewChecksClient(conn).CheckCluster(ctx, new(latchkeyv1.CheckClusterRequest)))
}
