package main

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/latchkey-db/latchkey/e2e/examples"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestMain(m *testing.M) {
	_ = os.Chdir("../../../..") // the server is built in the root module; after a failure, that build fails
	os.Exit(harness.Run(m))
}

func TestExample(t *testing.T) {
	p := examples.Build(t, "adapters/k8slock/examples/election")
	for name, check := range map[string]func(*testing.T, examples.Program){
		"cluster": checkOneLeaderAtATime, "outage": checkLeaderStopsDuringOutage,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			check(t, p)
		})
	}
	t.Run("no cluster", func(t *testing.T) {
		t.Parallel()
		p.CheckWithoutCluster(t)
	})
}

func checkOneLeaderAtATime(t *testing.T, p examples.Program) {
	t.Helper()
	dev := harness.StartDev(t)
	p = p.On(dev.Endpoints...)
	examples.CheckTerms(t, p.Start(t, 2, "-term", "300ms").Succeeds(), 4)

	// Ctrl-C ends the term and releases the record.
	run := p.Start(t, 1, "-term", "1h")
	run.Await("leads")
	examples.CheckTerms(t, run.Interrupt(), 1)
	etcd := harness.Dial(t, dev.Endpoints...)
	defer etcd.Close()
	resp, err := etcd.Get(t.Context(), "examples/controller")
	var record resourcelock.LeaderElectionRecord
	if err := json.Unmarshal(harness.Must(t, resp, err).Kvs[0].Value, &record); err != nil || record.HolderIdentity != "" {
		t.Errorf("the record is %+v, %v", record, err)
	}
}

func checkLeaderStopsDuringOutage(t *testing.T, p examples.Program) {
	t.Helper()
	node := harness.NewProcess(t)
	run := p.On(node.Addr).Start(t, 1, "-term", "1h")
	run.Await("leads")
	node.Kill()
	run.Await("stops leading")
	if out := run.Interrupt(); strings.Count(out, "leads") != 1 {
		t.Error("a candidate leads without a cluster")
	}
}
