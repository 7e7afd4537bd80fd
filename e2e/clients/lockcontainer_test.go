//go:build integration && linux

package clients

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// confined returns an environment whose $LK runs latchkey in new namespaces, after a command that prepares them.
func confined(t *testing.T, p *harness.Process, namespaces, prepare string) []string {
	t.Helper()
	lk, script := latchkey(t, p), filepath.Join(t.TempDir(), "latchkey")
	unshare := "unshare --map-root-user --mount " + namespaces + " bash -c '" + prepare
	if out, err := exec.Command("sh", "-c", unshare+"'").CombinedOutput(); err != nil {
		t.Fatalf("cannot create the namespaces: %v: %s", err, out)
	}
	nested := `[ "$CONFINED" ] && exec ` + lk.Path + ` "$@"; export CONFINED=1; `
	must(0, os.WriteFile(script, []byte(nested+"exec "+unshare+` && exec "$0" "$@"' `+lk.Path+` "$@"`), 0o600))
	return append(lk.Env, "LK=sh "+script)
}

// Without /proc, the job is a process group, as on other Unix systems.
func TestLockCommandWithoutProc(t *testing.T) {
	t.Parallel()
	env := confined(t, harness.NewProcess(t), "", "mount -t tmpfs none /proc")
	testDialogues(t, env)
	for name, tc := range map[string]struct{ script, want string }{
		"background": {`$LK lock a -- sh -c '(sleep 0.3; echo work) & exit 3'; echo $?`, "work\n3\nexit status 0"},
		"no #!":      {`echo 'echo $1' >job; chmod +x job; $LK lock b -- ./job ran`, "ran\nexit status 0"},
		"signal":     {`exec $LK lock c -- sh -c 'kill 0'`, "signal: terminated"},
		"daemon":     {`mkfifo f; $LK lock d --daemon -- sh -c 'cat f &'; echo daemon >f`, "daemon\nexit status 0"},
		"owner dies": {`{ $LK lock e -- sh -c 'sleep 90 & sleep 0.3; kill -9 $PPID; wait' | cat; } 2>/dev/null`, "exit status 0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inSession(t, t.TempDir(), env, tc.script).wantResult(t, tc.want)
		})
	}
}

// Without a canary, Ctrl-C still reaches the command only once.
func TestLockCommandWithoutAShell(t *testing.T) {
	t.Parallel()
	if must(filepath.EvalSymlinks("/bin/sh")) == must(filepath.EvalSymlinks(must(exec.LookPath("bash")))) {
		t.Skip("the test needs bash, which is /bin/sh")
	}
	env := confined(t, harness.NewProcess(t), "", "mount --bind /dev/null /bin/sh")
	converse(t, env, []string{`$LK lock L -- bash -c "$TRAPS"` + "\n", "ready", "\x03", "signals=1"})
	b := inSession(t, t.TempDir(), env, `exec $LK lock L -- bash -c 'echo ready; exec sleep 90'`)
	b.out.await(t, "ready")
	b.Process.Signal(syscall.SIGTERM)
	b.wantResult(t, "ready\nsignal: terminated")
}

// The first process of a container cannot die from its own signal.
func TestLockCommandAsInit(t *testing.T) {
	t.Parallel()
	env := confined(t, harness.NewProcess(t), "--pid --kill-child --mount-proc", "true")
	inSession(t, t.TempDir(), env, `$LK lock L -- sh -c 'setsid sleep 90 & sleep 0.3; kill 1; wait'; echo $?`).wantResult(t, "143\nexit status 0")
}
