package command

import (
	"strings"
	"testing"
)

func TestEndpointsOfSeveralClustersAreRejected(t *testing.T) {
	t.Parallel()
	a, b := startLiveNode(t, "--bcrypt-cost=4"), startLiveNode(t)
	rejects := func(line string) {
		t.Helper()
		code, out := execute(t, "--endpoints "+a.Endpoint+","+b.Endpoint+" "+line)
		if code == 0 || !strings.Contains(out, "different clusters") || !strings.Contains(out, a.Endpoint) || !strings.Contains(out, b.Endpoint) {
			t.Errorf("%s exits with %d: %s", line, code, out)
		}
	}
	for _, line := range []string{
		"check", "check --json", "check --stop default", "lock l -- " + t.TempDir(), "locks ls", "member list", "shard list",
		"snapshot save " + t.TempDir() + "/backup",
	} {
		rejects(line)
	}
	a.requireLogin()
	rejects("check --user root:secret")

	// One node may have several addresses, and a node that is down belongs to no other cluster.
	b.Stop()
	endpoints := a.Endpoint + ",http://" + a.Endpoint + "," + b.Endpoint
	if code, out := execute(t, "check --user root:secret --endpoints "+endpoints); code != 0 {
		t.Errorf("check exits with %d: %s", code, out)
	}
}
