//go:build integration

package dev

import (
	"bufio"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Under go run, only the printed PID reaches the command.
func TestSummaryOfOneNode(t *testing.T) {
	t.Parallel()
	d := harness.StartDev(t, "--nodes", "1")
	if strings.Contains(d.Output(), "Kill a node") {
		t.Errorf("a single node has no failover to suggest:\n%s", d.Output())
	}
	if pid := process(t, d, `or end PID (\d+)`).Pid; pid != d.Cmd.Process.Pid {
		t.Errorf("the summary has the PID %d, want %d", pid, d.Cmd.Process.Pid)
	}
}

func TestSuggestedCommandsAndFailover(t *testing.T) {
	t.Parallel()
	d := harness.StartDev(t)
	if len(d.Endpoints) != 3 || !strings.Contains(d.Output(), `Shards:    4, split at "/m" "i" "r"`) {
		t.Fatalf("want three nodes and four shards:\n%s", d.Output())
	}
	// A minimum hold needs the current cluster version.
	shell(t, d.Cmd.Path+" lock held --hold-at-least 1s --wait 0 --endpoints "+d.Endpoints[2]+" -- true")
	resp, err := http.Get(d.Await(`Console: +(\S+)`)[1])
	if harness.Must(t, resp, err).Body.Close(); resp.StatusCode != http.StatusOK {
		t.Errorf("console: %s", resp.Status)
	}
	before := token(t, d)
	for _, line := range regexp.MustCompile(`(?m)^  .*`).FindAllString(d.Output(), -1) {
		shell(t, line) // the last one kills a node
	}
	name := d.Await(`(n\d) exited \(signal: killed\)`)[1]
	if after := token(t, d); after <= before {
		t.Errorf("token %d after %d", after, before)
	}

	restarted := process(t, d, name+` restarted with PID (\d+)`)
	etcd := harness.Dial(t, d.Await(`(?m)^` + name + ` +(127\S+)`)[1])
	defer etcd.Close()
	put, err := etcd.Put(t.Context(), "k", "v")
	harness.Must(t, put, err)
	harness.Must(t, name, restarted.Signal(syscall.SIGTERM))
	d.Await(name + ` exited \(stopped by a signal\)`)
}

func TestNothingOutlivesTheCommand(t *testing.T) {
	t.Parallel()
	// Under nohup, the command would inherit an ignored SIGHUP. A handled one is not inherited.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(hangups) })
	for sig, code := range map[syscall.Signal]int{syscall.SIGINT: 0, syscall.SIGTERM: 0, syscall.SIGHUP: 0, syscall.SIGKILL: -1} {
		t.Run(sig.String(), func(t *testing.T) {
			t.Parallel()
			cmd, tmp := command(t, "--nodes", "2", "--shards", "1", ownPorts(t, 2))
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // as in a terminal, whose session does not include init
			d := harness.StartDevCommand(t, cmd)
			frozen := firstProcess(t, d, "n2")
			defer frozen.Kill()
			freeze(t, frozen, d.Endpoints[1])
			harness.Must(t, "signal", syscall.Kill(-cmd.Process.Pid, sig))
			if got := d.Wait(); got != code || strings.Contains(d.Output(), "exited") {
				t.Errorf("exit code %d, want %d and no report of an exit:\n%s", got, code, d.Output())
			}
			awaitFree(t, d.Endpoints...)
			if sig != syscall.SIGKILL {
				checkEmpty(t, tmp)
			}
		})
	}
}

// Without a frozen node the kernel sends no SIGHUP, so only the pipe can end this one.
func TestNodeExitsWithItsParent(t *testing.T) {
	t.Parallel()
	cmd, _ := command(t, "--nodes", "1", ownPorts(t, 1))
	d := harness.StartDevCommand(t, cmd)
	defer firstProcess(t, d, "n1").Kill()
	harness.Must(t, "kill", cmd.Process.Kill())
	awaitFree(t, d.Endpoints...)
}

func TestClosedOutput(t *testing.T) {
	t.Parallel()
	cmd, tmp := command(t, "--nodes", "1")
	out, err := cmd.StdoutPipe()
	harness.Must(t, out, err)
	harness.Must(t, "start", cmd.Start())
	var row []string
	for lines := bufio.NewScanner(out); len(row) == 0 || row[0] != "n1"; row = strings.Fields(lines.Text()) {
		if !lines.Scan() {
			t.Fatalf("no summary: %v", cmd.Wait())
		}
	}
	out.Close()
	shell(t, "kill -9 "+row[2]) // makes the command write
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 {
		t.Errorf("got %v, want exit code 1", err)
	}
	checkEmpty(t, tmp)
}

func TestPortInUse(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", harness.FreeAddr(t))
	defer harness.Must(t, taken, err).Close()
	port, parent := strconv.Itoa(taken.Addr().(*net.TCPAddr).Port), t.TempDir()
	fails(t, "^latchkey dev: .*port "+port+" is not available.*--port", "--port", port)
	fails(t, "port "+port+" is not available", "--port", port, "--dir", filepath.Join(parent, "new"))
	checkEmpty(t, parent)
}

func TestKeptDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	stop := func(d *harness.Dev) {
		harness.Must(t, "interrupt", d.Cmd.Process.Signal(syscall.SIGINT))
		d.Wait()
	}
	d := harness.StartDev(t, "--dir", dir, "--shards", "2", ownPorts(t, 3))
	etcd := harness.Dial(t, d.Endpoints...)
	defer etcd.Close()
	put, err := etcd.Put(t.Context(), "report", "kept")
	harness.Must(t, put, err)
	before := token(t, d)
	fails(t, "another latchkey dev is using", "--dir", dir)
	stop(d)
	fails(t, "was created with --nodes 3 --shards 2", "--dir", dir, "--nodes", "5")

	d = harness.StartDev(t, "--dir", dir)
	got, err := etcd.Get(t.Context(), "report")
	if after := token(t, d); len(harness.Must(t, got, err).Kvs) != 1 || after <= before {
		t.Errorf("got %v, and token %d after %d", got.Kvs, after, before)
	}
}

func TestKeptDirectoryWithAuthentication(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := harness.StartDev(t, "--dir", dir, "--nodes", "1", ownPorts(t, 1))
	etcd := harness.Dial(t, d.Endpoints...)
	defer etcd.Close()
	user, err := etcd.UserAdd(t.Context(), "root", "secret")
	harness.Must(t, user, err)
	grant, err := etcd.UserGrantRole(t.Context(), "root", "root")
	harness.Must(t, grant, err)
	enable, err := etcd.AuthEnable(t.Context())
	harness.Must(t, enable, err)
	harness.Must(t, "interrupt", d.Cmd.Process.Signal(syscall.SIGINT))
	d.Wait()
	harness.StartDev(t, "--dir", dir)
}

func TestNodeThatCannotStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := harness.StartDev(t, "--dir", dir, "--nodes", "1", ownPorts(t, 1))
	harness.Must(t, "kill", firstProcess(t, d, "n1").Kill())
	d.Await("n1 exited")
	data := filepath.Join(dir, "n1")
	harness.Must(t, "remove", os.RemoveAll(data))
	harness.Must(t, "replace", os.WriteFile(data, nil, 0o600))
	const message = "latchkey dev: n1 cannot start: .*not a directory"
	if d.Await(message); d.Wait() != 1 {
		t.Errorf("exit code %d, want 1", d.Wait())
	}
	fails(t, message, "--dir", dir)
}

func TestServerVariablesAreIgnored(t *testing.T) {
	t.Parallel()
	cmd, _ := command(t, "--nodes", "1")
	untouched := t.TempDir()
	cmd.Env = append(cmd.Env, "LATCHKEY_DATA_DIR="+untouched, "LATCHKEY_LOG_OUTPUTS="+filepath.Join(untouched, "log"),
		"ETCD_BACKUP_URL="+untouched, "ETCD_CONFIG_FILE="+filepath.Join(untouched, "missing.yaml"))
	token(t, harness.StartDevCommand(t, cmd))
	checkEmpty(t, untouched)
}
