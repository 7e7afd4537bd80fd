//go:build integration && deploy

package deploy

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Prometheus follows real nodes through a disaster. A pending alert counts, because promtool tests the delays.
func TestAlertsOfADisaster(t *testing.T) {
	t.Parallel()
	n, backups := newNetwork(t, "n1", "n2", "n3"), t.TempDir()
	running, volumes := make(map[string]*process), make(map[string]string)
	start := func(name string, flags ...string) {
		args := strings.Fields(strings.ReplaceAll(`--name=NAME --listen-metrics-urls=http://NAME:2381
			--listen-client-urls=http://NAME:2379 --advertise-client-urls=http://NAME:2379
			--listen-peer-urls=http://NAME:2380 --initial-advertise-peer-urls=http://NAME:2380
			--initial-cluster=n1=http://n1:2380,n2=http://n2:2380,n3=http://n3:2380 --initial-cluster-state=auto
			--initial-cluster-token=secret --auto-repair --backup-interval=2s`, "NAME", name))
		args = append(args, "--data-dir", volumes[name], "--backup-url", backups)
		running[name] = background(t, n.command(t.Context(), container{host: name, args: append(args, flags...)}))
	}
	startEmpty := func(flags ...string) {
		for _, p := range running {
			p.stop(os.Kill)
		}
		for _, name := range n.hosts {
			volumes[name] = t.TempDir()
			start(name, flags...)
		}
	}

	dir := t.TempDir()
	write := func(name, text string) { must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)) }
	write("targets.yaml", fmt.Sprintf("[{targets: [%q, %q, %q]}]", n.addr("n1", "2381"), n.addr("n2", "2381"), n.addr("n3", "2381")))
	addr := startPrometheus(t, dir, `{global: {scrape_interval: 1s, evaluation_interval: 1s}, rule_files: [alerts.yaml],
  scrape_configs: [{job_name: latchkey, file_sd_configs: [{files: [targets.yaml], refresh_interval: 1s}]}]}`)
	await := func(queries ...string) {
		t.Helper()
		eventually(t, func(ctx context.Context) error { return hasNumber(ctx, addr, strings.Join(queries, " and on () ")) })
	}
	alert := func(name string) string { return `ALERTS{job="latchkey", alertname="Latchkey` + name + `"}` }
	const (
		serving = `sum(etcd_server_has_leader) == 3 and min(latchkey_backup_age_seconds) < 60`
		// A loaded machine may cause the alerts on disks and elections.
		quiet = `absent(ALERTS{alertname!~".*(Disk|LeaderChanges|AutoRestored).*"})`
	)

	startEmpty()
	await(serving, quiet, "absent("+alert("AutoRestored")+")")

	startEmpty()
	await(`sum(latchkey_waiting{reason="backups"}) == 3`, alert("ClusterWaiting"), alert("NodeWaiting"))

	startEmpty("--auto-restore", "--auto-restore-grace=0s")
	await(serving, quiet, alert("AutoRestored"))

	running["n3"].stop(os.Interrupt)
	start("n3", "--initial-cluster-token=another")
	await(serving, alert("RecoveryBlocked"), alert("RecoverySettingsDiffer"))

	etcd := harness.Dial(t, n.addr("n1", "2379"))
	defer etcd.Close()
	eventually(t, func(ctx context.Context) error {
		_, err := pb.NewMaintenanceClient(etcd.ActiveConnection()).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT})
		return err
	})
	await(alert("Alarm"))

	write("targets.yaml", "[]")
	await(alert("NoTargets"))
}
