package command

import (
	"encoding/json"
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
	var out strings.Builder
	p := &placer{sharder: sharder{out: newPrinter(&out, false)}}
	p.showStatus(status)
	if err := p.out.flush(); err != nil {
		t.Fatal(err)
	}
	const want = `^Placement: (?s:.*) GROUP .* CPU\nbusy .* 80% of 0.5 cores\nidle .* 0% of 1 core\nold .* -\n\n` +
		`SHARD .*\n2 +busy +1000.0 +1.50 ms\n3 +idle +0.0 +-\n4 +- +- +-\n$`
	if !regexp.MustCompile(want).MatchString(out.String()) {
		t.Errorf("got\n%s\nwant %s", &out, want)
	}
	encoded, err := json.Marshal(admin.StatusOf(status))
	for _, part := range []string{`"cpu_used_cores":0,"cpu_limit_cores":1}`, `"leader":"idle","writes_per_second":0},{"shard":4}]`} {
		if err != nil || !strings.Contains(string(encoded), part) {
			t.Errorf("got %s, %v; want %s", encoded, err, part)
		}
	}
}
