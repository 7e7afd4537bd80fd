//go:build integration && deploy

package deploy

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/node/config"
)

// settings returns the configuration of the server that cmd would start.
func settings(t *testing.T, cmd *exec.Cmd) *config.Config {
	t.Helper()
	c, err := config.Parse(cmd.Args[1:], cmd.Env)
	must(t, err)
	return c
}

func checkShippedCompaction(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	if c := settings(t, cmd); !c.CompactNearQuota || c.CompactionPeriod != 0 {
		t.Errorf("compaction near the quota: %t, retention: %v", c.CompactNearQuota, c.CompactionPeriod)
	}
}

func TestHelmCompaction(t *testing.T) {
	type policy struct {
		nearQuota bool
		retention time.Duration
	}
	r := newRelease(t, "replicas=3")
	for values, want := range map[string]policy{
		"replicas=3":                                   {true, 0},
		"compactNearQuota=false":                       {false, 0},
		"compactionRetention=0":                        {false, 0},
		"compactionRetention=1h":                       {false, time.Hour},
		"compactionRetention=2h,compactNearQuota=true": {true, 2 * time.Hour},
		"extraArgs={--auto-compaction-retention=0}":    {false, 0},
		"extraEnv[0].name=ETCD_AUTO_COMPACTION_RETENTION,extraEnv[0].value=2h": {false, 2 * time.Hour},

		// After --reuse-values from chart 1.0, whose default was 1h.
		"compactNearQuota=null,compactionRetention=1h":   {true, time.Hour},
		"compactNearQuota=null,compactionRetention=2h":   {false, 2 * time.Hour},
		"compactNearQuota=null,compactionRetention=null": {true, 0},
	} {
		r.objects = template(t, values)
		p := r.pod(0)
		c := settings(t, r.container(t.Context(), p, p.Spec.Containers[0]))
		if got := (policy{c.CompactNearQuota, c.CompactionPeriod}); got != want {
			t.Errorf("%s: %+v, want %+v", values, got, want)
		}
	}
}

func TestSystemdUnitSettings(t *testing.T) {
	cmd := &exec.Cmd{Args: []string{"latchkey", "--config-file=../../deploy/debian/latchkey.yaml"}}
	checkShippedCompaction(t, cmd)
	if len(settings(t, cmd).ListenMetricsURLs) == 0 {
		t.Error("Prometheus cannot scrape a node that waits to start")
	}
	unit, _, _ := strings.Cut(read(t, "deploy/debian/latchkey.service"), "[Service]")
	if dir := settings(t, cmd).DataDir; !strings.Contains(unit, "\nRequiresMountsFor="+dir+"\n") {
		t.Errorf("the unit does not require the mounts of %s", dir)
	}
}
