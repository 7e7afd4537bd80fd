//go:build integration && soak && linux

package migration

import (
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// setup is a cluster whose last machine a test changes.
type setup struct {
	*cluster

	supervisor string
	client     *clientv3.Client
}

func startSetup(t *testing.T, supervisor string) *setup {
	t.Helper()
	c := startCluster(t, supervisor, "")
	return &setup{cluster: c, supervisor: supervisor, client: c.connect("app")}
}

// wantRefusal checks that the rehearsal and the move both fail with text, and that etcd still accepts writes.
func (c *setup) wantRefusal(text string) {
	c.t.Helper()
	c.wantFailure(c.supervisor+"-rehearse", text)
	c.wantFailure(c.supervisor+"-move", text)
	await(c.t, "a write", func() bool {
		_, err := c.client.Put(c.t.Context(), "locks/probe", "")
		return err == nil
	})
}

// onLast runs a command on the last machine, because one member must suffice for a refusal.
func (c *setup) onLast(commands ...string) {
	c.t.Helper()
	c.onAll("if [ $name = n3 ]; then " + strings.Join(commands, "; ") + "; fi")
}

func TestUnsuitableUnitsAreRefused(t *testing.T) {
	c := startSetup(t, "systemd")
	const dropIn = "/etc/systemd/system/etcd.service.d/setup.conf"
	for settings, text := range map[string]string{
		"[Service] ExecStop=/bin/true":     "has ExecStop=",
		"[Service] ExecStopPost=/bin/true": "has ExecStopPost=",
		"[Service] KillMode=none":          "has KillMode=none",
		"[Service] KillMode=process":       "has KillMode=process",
		"[Unit] RefuseManualStop=yes":      "has RefuseManualStop=yes",
	} {
		c.onLast("set -f", `printf '%s\n' `+settings+" >"+dropIn, "systemctl daemon-reload")
		c.wantRefusal(text)
	}
	c.onLast("rm "+dropIn, "systemctl daemon-reload")

	for _, dependency := range []string{"Requires", "BindsTo", "PartOf"} {
		c.onLast("systemd-run --collect --unit holder --property " + dependency + "=etcd.service sleep infinity")
		c.wantRefusal("would also stop holder.service")
		c.onLast("systemctl stop holder")
	}

	c.onLast("systemctl disable --now etcd", "rm /etc/systemd/system/etcd.service", "systemctl daemon-reload")
	c.wantRefusal("etcd.service is not running")

	const member = "--property User=etcd --property EnvironmentFile=/etc/default/etcd --property Type=notify /usr/bin/etcd"
	c.onLast("systemctl reset-failed", "systemd-run --collect --unit etcd "+member)
	c.wantRefusal("is transient")

	// As with a detached container, the unit has no process of the server.
	c.onLast("systemctl stop etcd", "systemd-run --unit elsewhere "+member,
		`printf '%s\n' '[Service]' ExecStart=/bin/true RemainAfterExit=yes >/etc/systemd/system/etcd.service`,
		"systemctl daemon-reload", "systemctl start etcd")
	c.wantRefusal("runs outside")
}

func TestUnsuitableContainersAreRefused(t *testing.T) {
	c := startSetup(t, "docker")
	c.onLast("systemd-run --collect --unit etcd docker wait etcd")
	c.wantRefusal("etcd.service is running")

	c.onLast("systemctl stop etcd", "docker rm --force etcd")
	c.wantRefusal("no container named etcd is running")

	c.onLast("docker run --detach --rm --name etcd --network host --env-file /etc/default/etcd -v /etc/etcd:/etc/etcd -v /var/lib/etcd:/var/lib/etcd etcd /etcd")
	c.wantRefusal("was started with --rm")
}
