//go:build integration

package examples

import (
	"os"
	"regexp"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

func checkDo(t *testing.T, p Program, etcd *clientv3.Client) {
	t.Helper()
	if out := p.Start(t, 2).Succeeds(); !regexp.MustCompile(`^(paying with fencing token \d+\n){2}$`).MatchString(out) {
		t.Errorf("the output is %q", out)
	}
	checkReleased(t, etcd, "examples/payments")
}

func checkConfig(t *testing.T, p Program, etcd *clientv3.Client) {
	t.Helper()
	put := func(value string) {
		resp, err := etcd.Put(t.Context(), "examples/config", value)
		harness.Must(t, resp, err)
	}
	put("first")
	run := p.Start(t, 1)
	run.Await(`"first"`)
	put("second")
	resp, err := etcd.Delete(t.Context(), "examples/config")
	harness.Must(t, resp, err)
	run.Await(`^.*"first"\n.*"second"\n.*""\n$`)
	quit(t, run)
}

func checkDiscovery(t *testing.T, p Program, etcd *clientv3.Client) {
	t.Helper()
	const name, both = "examples/services/api", `\[process-\d+ process-\d+\]\n`
	observer := p.Start(t, 1)
	own := observer.Await(`\[(process-\d+)\]\n`)[1]
	other := p.Start(t, 1)
	observer.Await(both)
	quit(t, other)
	alone := `\[` + own + `\]\n`
	observer.Await(both + `.*` + alone)

	// An instance that has lost its lease registers again.
	resp, err := etcd.Revoke(t.Context(), clientv3.LeaseID(queue(t, etcd, name)[0].Lease))
	harness.Must(t, resp, err)
	observer.Await(both + `.*` + alone + `.*\[\]\n.*` + alone)
	quit(t, observer)
	checkReleased(t, etcd, name)
}

// quit presses Ctrl-C, which is the normal end of a service.
func quit(t *testing.T, r *Run) {
	t.Helper()
	harness.Must(t, "interrupt", r.processes[0].Process.Signal(os.Interrupt))
	r.Succeeds()
}
