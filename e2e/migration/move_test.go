//go:build integration && soak && linux

package migration

import (
	"cmp"
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// sizeVariable is the size of TestSystemd's store in MB. Above defaultSize, the holders get a longer TTL.
	sizeVariable = "LATCHKEY_E2E_MIGRATION_MB"
	defaultSize  = 200
)

// load is the data and the clients of a cluster.
type load struct {
	*cluster

	keys          int64
	ttl           int
	held          []*holder
	writes, reads *gaps
}

func (c *cluster) startLoad(megabytes int) *load {
	l := &load{cluster: c, keys: fill(c.t, c.connect("root"), megabytes), ttl: holderTTL}
	if megabytes > defaultSize {
		l.ttl = 60
	}
	for i := range holders {
		l.held = append(l.held, c.hold(strconv.Itoa(i), l.ttl))
		time.Sleep(holderTTL * time.Second / 3 / holders) // so that a stop finds them in every phase of their renewals
	}
	l.writes, l.reads = c.repeat(clientv3.OpPut("locks/probe", "")), c.repeat(clientv3.OpGet("locks/probe"))
	return l
}

// check fails the test if a key or a lock was lost, and logs the pauses since the previous check.
func (l *load) check(step string) {
	l.t.Helper()
	from, renewals := time.Now(), time.Duration(0)
	for _, h := range l.held {
		renewals = max(renewals, h.check(l.t, from))
	}
	always := func() bool { return true }
	l.t.Logf("%s with %d keys: at most %v between writes, %v between reads, and %v between a holder's renewals",
		step, l.keys, l.writes.take(l.t, "a write", from, always), l.reads.take(l.t, "a read", from, always), renewals)
	if got := l.count(); got != l.keys {
		l.t.Errorf("%d keys of %d after the %s", got, l.keys, step)
	}
}

// wantFailure runs a block that must fail.
func (c *cluster) wantFailure(block, text string, replace ...string) {
	c.t.Helper()
	if _, err := c.page.Try(block, replace...); err == nil || !strings.Contains(err.Error(), text) {
		c.t.Fatalf("%s with %q: got %v, want %q", block, replace, err, text)
	}
}

// TestSystemd moves to Latchkey and back with the scripts in deploy/migrate/machines, and logs the pauses.
func TestSystemd(t *testing.T) {
	megabytes, err := strconv.Atoi(cmp.Or(os.Getenv(sizeVariable), strconv.Itoa(defaultSize)))
	must(t, err)
	forEachRelease(t, func(t *testing.T, etcd string) {
		t.Helper()
		c := startCluster(t, "systemd", etcd)
		size := megabytes
		if etcd != "" {
			size /= 10 // the older releases are here for their behavior
		}
		l := c.startLoad(size)
		t.Log(c.page.Run("systemd-rehearse", "--rehearse", "--rehearse || true")) // the result depends on the machine
		l.check("rehearsal")

		t.Log(c.page.Run("systemd-move"))
		l.check("move to Latchkey")
		c.onAll("systemctl start etcd") // as a reboot or a dependent unit would
		c.onAll(`systemctl is-enabled latchkey; test "$(systemctl is-active etcd)" != active`)
		c.wantFailure("systemd-cancel", "too late")

		l.held = append(l.held, c.hold("late", l.ttl))
		if strings.Contains(etcd, "3.4.") { // it rejects a login that carries an invalid token
			_, err := c.connect("root").AuthDisable(t.Context())
			must(t, err)
		}
		t.Log(c.page.Run("systemd-rehearse", "$host etcd", "$host latchkey", "--to latchkey etcd.db --rehearse", "--to etcd back.db --rehearse || true"))
		l.check("second rehearsal")
		t.Log(c.page.Run("systemd-back"))
		l.check("move to etcd")
		c.onAll(`systemctl is-enabled etcd; test "$(systemctl is-active latchkey)" != active`)
	})
}

// After a step has failed, etcd returns with its data, and the migration can be repeated.
func TestCancelAndRepeat(t *testing.T) {
	for supervisor, start := range map[string]string{"systemd": "systemctl start latchkey", "docker": "docker start latchkey"} {
		t.Run(supervisor, func(t *testing.T) {
			c := startCluster(t, supervisor, "")
			for i, failure := range [][]string{
				{"etcd.db.unverified", "/etc/latchkey/cluster.token", "/etc/latchkey/missing"},
				{"start the new cluster", "touch /var/lib/latchkey/started; " + start, "false"},
			} {
				c.wantFailure(supervisor+"-move", failure[0], failure[1:]...)
				c.page.Run(supervisor + "-cancel")
				c.hold("cancelled-"+strconv.Itoa(i), holderTTL).check(t, time.Now())
			}
			l := c.startLoad(20)
			c.page.Run(supervisor + "-move")
			l.check("move to Latchkey")
			c.onAll("rm /var/lib/latchkey/started") // as if the nodes had been started by hand
			c.wantFailure(supervisor+"-cancel", "too late")
		})
	}
}

// If the members are killed behind the supervisor's back, they return frozen, and grant no lock.
func TestKilledMembersReturnFrozen(t *testing.T) {
	c := startCluster(t, "systemd", "")
	c.hold("held", holderTTL)
	// The script succeeds if it sees all members down at once, and otherwise waits for them.
	command := c.page.Launch("systemd-move", "touch /etc/etcd.retired; systemctl stop etcd", "systemctl kill --signal KILL etcd; touch /run/killed",
		"touch /var/lib/latchkey/started; systemctl start latchkey; systemctl enable latchkey; systemctl disable etcd", "true")
	defer command.Kill()
	c.onAll(`until [ -e /run/killed ] && [ "$(systemctl show --value --property NRestarts etcd)" = 1 ] && systemctl is-active etcd; do sleep 0.1; done`)
	if _, err := c.connect("app").Grant(t.Context(), holderTTL); !errors.Is(err, rpctypes.ErrCorrupt) {
		t.Errorf("a new session got %v", err)
	}
}

// Going back leaves nothing that would keep Latchkey from starting in a later migration.
func TestSecondMigration(t *testing.T) {
	c := startCluster(t, "systemd", "")
	l := c.startLoad(1)
	c.page.Run("systemd-move")
	l.check("move to Latchkey")
	c.page.Run("systemd-back")
	l.check("move to etcd")
	c.wantFailure("systemd-prepare", "move it away")
	c.onAll("rm -r /var/lib/latchkey/data")
	c.page.Run("systemd-prepare")
	c.page.Run("systemd-move", "./move", "rm etcd.db; ./move")
	l.check("second move to Latchkey")
}
