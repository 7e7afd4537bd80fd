package harness

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/rig"
)

// gatewayVariable makes the server of NewProcess a gateway without replicas, if it is 1.
const gatewayVariable = "LATCHKEY_E2E_GATEWAY"

// Gateway reports whether the server of NewProcess holds no data shard. Further processes then hold one
// shard each. They keep running while the server is killed or restarted.
func Gateway() bool { return os.Getenv(gatewayVariable) == "1" }

// GatewayFlags lays out a cluster whose last node holds none of the shards that flags ask for. It returns
// the further flags of each node.
func GatewayFlags(tb testing.TB, flags []string) (nodes [][]string) {
	tb.Helper()
	shards := 1
	if i := slices.Index(flags, SplitsFlag); i >= 0 && flags[i+1] != "" {
		shards += strings.Count(flags[i+1], ",") + 1
	}
	// With a factor of 1, the first start gives one shard to each node, in the order of their names.
	members, err := rig.Layout(rig.Options{Nodes: shards + 1})
	for _, n := range Must(tb, members, err) {
		nodes = append(nodes, slices.Concat(n.MemberFlags(), n.ClusterFlags, []string{"--replication-factor", "1"}))
	}
	return nodes
}

// CheckGateway pauses placement through a connection to the last node of GatewayFlags, so that no replica
// moves there. It fails the test if that node holds one already.
func CheckGateway(tb testing.TB, conn *grpc.ClientConn, nodes int) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), LongWait)
	defer cancel()
	admin := latchkeyv1.NewPlacementClient(conn)
	if _, err := admin.SetPlacement(ctx, &latchkeyv1.SetPlacementRequest{Paused: new(true)}, grpc.WaitForReady(true)); err != nil {
		tb.Fatalf("pause placement: %v", err)
	}
	list, err := admin.ListShards(ctx, &latchkeyv1.ListShardsRequest{})
	for _, s := range Must(tb, list, err).GetShards() {
		if len(s.GetReplicas()) != 1 || s.GetReplicas()[0].GetName() == fmt.Sprint("n", nodes) {
			tb.Fatalf("the test did not reach its precondition: shard %d is on %v", s.GetId(), s.GetReplicas())
		}
	}
}

// startAsGateway starts the holders of all shards, and then p as their gateway.
func (p *Process) startAsGateway() {
	p.T.Helper()
	nodes := GatewayFlags(p.T, slices.Concat(splitFlags(p.T, p.Args), p.Args))
	for _, flags := range nodes[:len(nodes)-1] {
		holder := &Process{T: p.T, Dir: filepath.Join(p.T.TempDir(), "data"), Addr: FreeAddr(p.T), Args: p.Args}
		url := "http://" + holder.Addr
		holder.cluster = append(flags, "--listen-client-urls", url, "--advertise-client-urls", url)
		holder.Launch()
		p.T.Cleanup(func() {
			holder.Kill()
			if p.T.Failed() {
				p.T.Logf("log of a holder:\n%s", holder.Log)
			}
		})
	}
	p.cluster = nodes[len(nodes)-1]
	p.Start()
	c := p.Client()
	defer closeAll(c)
	CheckGateway(p.T, c.ActiveConnection(), len(nodes))
}

// TestsExcept returns the tests of this binary whose names do not match a pattern.
func TestsExcept(t *testing.T, pattern string) []string {
	t.Helper()
	list, err := exec.CommandContext(t.Context(), os.Args[0], "-test.list", "^Test").Output()
	return slices.DeleteFunc(strings.Fields(string(Must(t, list, err))), regexp.MustCompile(pattern).MatchString)
}

// RunThroughGateway runs tests of the calling test's package against a gateway without replicas, with one
// shard or four, in several processes.
func RunThroughGateway(t *testing.T, folder string, shards, processes int, tests ...string) {
	t.Helper()
	runAgain(t, folder, []string{gatewayVariable + "=1", fmt.Sprintf("%s=%d", fourShardsVariable, shards)}, processes, tests)
}
