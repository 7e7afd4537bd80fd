package command

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/api/admin"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

func TestStatusTellsUnknownFiguresFromZero(t *testing.T) {
	status := &placementStatus{
		Nodes: []*latchkeyv1.PlacementNode{
			{Name: "busy", CpuUsedCores: new(0.4), CpuLimitCores: new(0.5)},
			{Name: "idle", CpuUsedCores: new(0.0), CpuLimitCores: new(1.0)},
			{Name: "old"},
		},
		Loads: []*latchkeyv1.ShardLoad{
			{Shard: 2, Leader: "busy", WritesPerSecond: new(1000.0), WriteLatencyMs: new(1.5)},
			{Shard: 3, Leader: "idle", WritesPerSecond: new(0.0)},
			{Shard: 4},
		},
	}
	const want = `^Placement: (?s:.*) GROUP .* CPU\nbusy .* 80% of 0.5 cores\nidle .* 0% of 1 core\nold .* -\n\n` +
		`SHARD .*\n2 +busy +1000.0 +1.50 ms\n3 +idle +0.0 +-\n4 +- +- +-\n$`
	wantPrinted(t, (*placer).showStatus, status, want)
	encoded, err := json.Marshal(admin.StatusOf(status))
	for _, part := range []string{`"cpu_used_cores":0,"cpu_limit_cores":1}`, `"leader":"idle","writes_per_second":0},{"shard":4}]`} {
		if err != nil || !strings.Contains(string(encoded), part) {
			t.Errorf("got %s, %v; want %s", encoded, err, part)
		}
	}
}

func TestPlanExplainsPausesAndOutages(t *testing.T) {
	for _, test := range []struct {
		nodes, factor, replicas int32
		state                   string
		paused                  bool
		want                    string
	}{
		{6, 3, 1, "up", false, `$`},
		{6, 3, 1, "up", true, `\nPlacement is paused.*latchkey placement resume\n$`},
		{6, 3, 1, "down", false, `\nn1 is down\. Its replicas are rebuilt .* 5m0s \(--dead-after\)`},
		{6, 3, 0, "dead", false, `\nn1 is dead\. Until it returns or is replaced, .* only 1 of its 2 groups`},
		{7, 3, 0, "dead", false, `\nn1 is dead\. It holds no replicas`},
		{7, 3, 1, "dead", false, `\nn1 is dead\. Its replicas are due`},
		{3, 3, 1, "down", false, `\nn1 is down\. Too few nodes`},
		{3, 0, 1, "down", false, `\nn1 is down\. Without a replication factor`},
	} {
		status := &placementStatus{Settings: &latchkeyv1.PlacementSettings{ReplicationFactor: test.factor, Paused: test.paused, DeadAfterSeconds: 300}}
		for i := range test.nodes {
			status.Nodes = append(status.Nodes, &latchkeyv1.PlacementNode{Name: fmt.Sprint("n", i+1), State: "up", Role: "voter"})
		}
		status.Nodes[0].State, status.Nodes[0].Replicas = test.state, test.replicas
		wantPrinted(t, (*placer).showPlan, status, `^No steps are planned\.\n`+test.want)
	}
}

func TestStatusAndPlanShowTheAdvice(t *testing.T) {
	status := &placementStatus{Advice: []string{"add a node"}}
	wantPrinted(t, (*placer).showStatus, status, `\n\nCapacity: add a node\n$`)
	wantPrinted(t, (*placer).showPlan, status, `\n\nCapacity: add a node\n$`)
}

func TestAFactorWithoutRedundancyIsSetWithAWarning(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	n.run("placement set --replication-factor 1", 0, "a shard does not survive the loss")
	if out := n.run("placement set --replication-factor 0", 0, "every node"); strings.Contains(out, "survive") {
		t.Errorf("got a warning without a factor:\n%s", out)
	}
}

func wantPrinted(t *testing.T, show func(*placer, *placementStatus), status *placementStatus, want string) {
	t.Helper()
	var out strings.Builder
	p := &placer{out: newPrinter(&out, false)}
	show(p, status)
	if err := p.out.flush(); err != nil || !regexp.MustCompile(want).MatchString(out.String()) {
		t.Errorf("got\n%s\nand %v, want %s", &out, err, want)
	}
}
