//go:build integration

package node

import (
	"io"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/freeport"
)

// scraped gives a machine a metrics port, and returns a function that waits for a line on it.
func (m *machine) scraped(t *testing.T) (await func(line string)) {
	t.Helper()
	addrs, err := freeport.Addrs(2)
	check(t, err)
	m.ownPorts = true
	m.flags = append(m.flags, "--listen-metrics-urls=http://"+addrs[0], "--listen-client-urls=http://"+addrs[1], "--advertise-client-urls=http://"+addrs[1])
	return func(line string) {
		t.Helper()
		until(t, line, func() bool {
			resp, err := (&http.Client{Timeout: 5 * time.Second}).Get("http://" + addrs[0] + "/metrics")
			if err != nil {
				return false
			}
			defer resp.Body.Close()
			page, _ := io.ReadAll(resp.Body)
			return strings.Contains(string(page), line+"\n")
		})
	}
}

func TestWaitingNodeCanBeScraped(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	storeBackup(t, dir, time.Hour, backupWith(t, 1, "v"))
	for flags, reason := range map[string]string{
		"--initial-cluster-state=new": "join", "--initial-cluster-state=existing": "join", stateAuto: "join",
		"--backup-url=" + dir: "backups", stateAuto + " --auto-restore --backup-url=" + dir: "backups",
	} {
		c := newCluster(t, 3, append(strings.Fields(flags), secretToken)...)
		await := c.machines[0].scraped(t)
		_, stop := c.begin(c.machines[0])
		await(`latchkey_waiting{reason="` + reason + `"} 1`)
		stop()
	}
}

func TestDamagedNodeCanBeScraped(t *testing.T) {
	t.Parallel()
	c := startRepairing(t)
	c.stop(c.machines...)
	m := c.machines[0]
	m.invert(t, "raft/INSTANCE")
	await := m.scraped(t)
	c.begin(m)
	await(`latchkey_waiting{reason="repair"} 1`)
}

func TestAlarmMetric(t *testing.T) {
	t.Parallel()
	n := newMeasuredNode(t)
	for _, kind := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		_, err := n.cluster.RaiseAlarm(t.Context(), 7, kind)
		check(t, err)
		if !strings.Contains(n.get("/metrics"), `latchkey_alarm{type="`+kind.String()+`"} 1`) || n.values()["latchkey_alarm"] != 1 {
			t.Errorf("the metric does not show %v alone", kind)
		}
		_, err = n.cluster.ClearAlarm(t.Context(), 7, kind)
		check(t, err)
	}
}

func TestAutoRestoreMetric(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 1)
	m := c.machines[0]
	startsWithAge := func(least, most float64) {
		t.Helper()
		c.start(m)
		if age, ok := measured(t, m.node)["latchkey_auto_restore_age_seconds"]; !ok || age < least || age > most {
			t.Errorf("the age is %v (exported: %v), want %v to %v", age, ok, least, most)
		}
	}
	storeBackup(t, dir, time.Hour, backupWith(t, 1, "v"))
	startsWithAge(0, 600)
	check(t, m.node.storage.dir.SetAutoRestored(time.Now().Add(-time.Hour)))
	c.stop(m)
	startsWithAge(3600, 4200)
	c.lose(m)
	c.restoreByHand(m, 0)
	startsWithAge(math.Inf(1), math.Inf(1))
}
