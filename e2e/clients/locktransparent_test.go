//go:build integration && linux

package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/cmd/command/job/proc"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// inSession runs a script in a new session, so that a signal to its process group cannot reach another test.
func inSession(t *testing.T, dir string, env []string, script string) *background {
	t.Helper()
	cmd := exec.Command("bash", "-c", script)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = dir, env, &syscall.SysProcAttr{Setsid: true}
	return inBackground(t, cmd)
}

// wantResult waits for the command, and checks its output followed by its wait status.
func (b *background) wantResult(t *testing.T, want string) {
	t.Helper()
	harness.Within(t, "the command's exit", harness.LongWait, b.exited)
	if got := b.out.String() + b.ProcessState.String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// family returns a child of the test and all of its descendants, each parent before its children.
func family(root int) []proc.Process {
	var found []proc.Process
	members := map[int]bool{root: true}
	for _, p := range proc.Descendants(nil) {
		if members[p.ID] || members[p.Parent] {
			members[p.ID] = true
			found = append(found, p)
		}
	}
	return found
}

// service prints each signal that it handles, and on SIGUSR2 whether its subprocess has survived.
const service = `exec 2>/dev/null
for s in HUP INT QUIT TERM USR1 ALRM; do trap "echo $s" $s; done
trap 'kill -9 $subprocess; wait $subprocess; echo subprocess=$?; exit 5' USR2
setsid=$1; $setsid sh -c 'echo ready; exec sleep 90' & subprocess=$!
while :; do sleep 0.05 & wait $!; done`

// signalService returns steps that send signals to the service, and wait until it has handled each.
func signalService(send func(b *background, s syscall.Signal), names ...string) func(*testing.T, *background) {
	signals := map[string]syscall.Signal{
		"HUP": syscall.SIGHUP, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "TERM": syscall.SIGTERM, "USR1": syscall.SIGUSR1,
	}
	return func(t *testing.T, b *background) {
		t.Helper()
		b.out.await(t, "ready\n")
		// In the command's first moments, latchkey lock prefers a duplicate to a lost signal. A round trip ends them.
		b.Process.Signal(syscall.SIGALRM)
		b.out.await(t, "ALRM\n")
		for _, name := range names {
			send(b, signals[name])
			b.out.await(t, name+"\n")
		}
		b.Process.Signal(syscall.SIGUSR2) // follows any duplicate
	}
}

func toProcess(b *background, s syscall.Signal) { b.Process.Signal(s) }

func toGroup(b *background, s syscall.Signal) { syscall.Kill(-b.Process.Pid, s) }

// toEveryProcess imitates systemd's default KillMode, which begins with the main process.
func toEveryProcess(b *background, s syscall.Signal) {
	for _, p := range family(b.Process.Pid) {
		p.Signal(s)
	}
}

// toExecutable imitates killall with a path.
func toExecutable(b *background, s syscall.Signal) {
	executable := func(pid int) string {
		path, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
		return path
	}
	for _, p := range family(b.Process.Pid) {
		if p.ID == b.Process.Pid || executable(p.ID) == must(filepath.EvalSymlinks(must(harness.Server()))) {
			p.Signal(s)
		}
	}
}

// scenario is a use of a command, which $W wraps.
type scenario struct {
	// script runs in bash, which steps can signal. want is the output followed by the wait status.
	script string
	steps  func(*testing.T, *background)
	want   string
	// dialogue replaces the other fields. It alternates between keys typed into an interactive shell and expected output.
	dialogue []string
	// noFork is set if flock needs --no-fork, because it neither survives nor repeats a signal.
	noFork bool
}

var scenarios = map[string]scenario{
	"exit status":      {script: `for n in 0 1 75 130 255; do $W sh -c "exit $n"; echo $?; done`, want: "0\n1\n75\n130\n255\nexit status 0"},
	"death by SIGTERM": {script: `exec $W sh -c 'kill $$'`, want: "signal: terminated", noFork: true},
	"death by SIGKILL": {script: `exec $W sh -c 'kill -9 $$'`, want: "signal: killed", noFork: true},
	"death by SIGPIPE": {script: `exec $W sh -c 'kill -PIPE $$'`, want: "signal: broken pipe", noFork: true},
	"death by SIGSEGV": {
		script: `ulimit -Sc hard; exec $W sh -c 'ulimit -c 0; kill -SEGV $$'`, want: "signal: segmentation fault", noFork: true,
	},
	"no #!":           {script: `echo 'echo "$1|$2"' >job; chmod +x job; $W ./job 'a b' c`, want: "a b|c\nexit status 0"},
	"relative PATH":   {script: `echo 'echo found' >job; chmod +x job; PATH=.:$PATH; $W job`, want: "found\nexit status 0"},
	"empty arguments": {script: `$W printf '[%s]' '' a ''`, want: "[][a][]exit status 0"},
	"large environment": {
		script: `for v in A B C D; do export "$v=$(printf %100000s)"; done; $W sh -c 'echo ${#A} ${#D}'`, want: "100000 100000\nexit status 0",
	},
	"inherited files": {
		script: `echo in | $W sh -c 'cat; cat <&3; echo four >&4; echo nine >&9; cat "$0"' <(echo substituted) 3<<<three 4>&1 9>&1`,
		want:   "in\nthree\nfour\nnine\nsubstituted\nexit status 0",
	},
	"no other files": {script: `$W sh -c 'ls -l /proc/$$/fd/ >list'; grep -c -e socket: -e anon_inode: list`, want: "0\nexit status 1"},
	"limits":         {script: `ulimit -Sn 321; umask 027; $W sh -c 'ulimit -n; umask'`, want: "321\n0027\nexit status 0"},
	"process group":  {script: `$W sh -c 'set -- $(cat /proc/$$/stat); [ "$5 $6" = "$0 $0" ]' $$; exit`, want: "exit status 0"},
	"ignored signals": {
		script: `trap '' HUP INT TSTP TTOU; $W sh -c 'for s in HUP INT TSTP TTOU; do kill -$s 0; done; sleep 0.3; echo survived'`,
		want:   "survived\nexit status 0",
	},
	"signals to the process": {
		script: `exec $W sh -c "$SERVICE"`, steps: signalService(toProcess, "HUP", "USR1", "INT", "QUIT", "TERM"), noFork: true,
		want: "ready\nALRM\nHUP\nUSR1\nINT\nQUIT\nTERM\nsubprocess=137\nexit status 5",
	},
	"signals to the executable": {
		script: `exec $W sh -c "$SERVICE"`, steps: signalService(toExecutable, "HUP", "TERM"), noFork: true,
		want: "ready\nALRM\nHUP\nTERM\nsubprocess=137\nexit status 5",
	},
	"signals to the group": {
		script: `exec $W sh -c "$SERVICE" sh setsid`, steps: signalService(toGroup, "HUP", "USR1", "INT", "QUIT", "TERM"), noFork: true,
		want: "ready\nALRM\nHUP\nUSR1\nINT\nQUIT\nTERM\nsubprocess=137\nexit status 5",
	},
	"systemd's stop": {
		script: `exec $W sh -c "$SERVICE"`, steps: signalService(toEveryProcess, "TERM"), noFork: true,
		want: "ready\nALRM\nTERM\nsubprocess=143\nexit status 5",
	},
	"Ctrl-C in a loop": {dialogue: []string{
		`for h in 1 2 3; do $W sh -c 'echo step=$0; exec sleep 90' $h; done` + "\n", "step=1", "\x03", "^C", "echo last=$h,$?\n", "last=1,130",
	}},
	"Ctrl-C in a script": {dialogue: []string{
		`bash -c 'for h in 1 2 3; do $W sh -c "echo step=$h; exec sleep 90"; done'` + "\n", "step=1", "\x03", "^C", "echo status=$?\n", "status=130",
	}},
	"Ctrl-Z and fg": {dialogue: []string{
		`$W sh -c "$READS"` + "\n", "ready", "a\n", "first=a", "\x1a", "Stopped", "echo status=$?\n", "status=148", "fg\nb\n", "second=b",
	}},
	"Ctrl-Z and bg": {dialogue: []string{
		`mkfifo in; $W sh -c "$READS" <>in` + "\n", "ready", "\x1a", "Stopped", "bg; printf 'a\\nb\\n' >in; wait\n", "second=b",
	}},
	"Ctrl-Z and kill": {dialogue: []string{
		`$W sh -c 'trap "echo got=$((1+1)); exit" TERM; sh -c "$READS"'` + "\n", "ready", "\x1a", "Stopped", "kill %1\n", "got=2",
	}},
	"a command that stops itself": {noFork: true, dialogue: []string{
		`$W sh -c 'kill -TSTP $$; echo resumed=$((1+1))'` + "\n", "Stopped", "fg\n", "resumed=2",
	}},
	"a command that ignores Ctrl-Z": {noFork: true, dialogue: []string{
		`$W sh -c "trap '' TSTP; $READS"` + "\n", "ready", "\x1a", "^Z", "a\n", "first=a", "b\n", "second=b", "echo status=$?\n", "status=0",
	}},
}

// Each scenario has the same result with the bare program, with flock(1) and with latchkey lock.
func TestLockCommandIsTransparent(t *testing.T) {
	t.Parallel()
	lk, locks := latchkey(t, harness.NewProcess(t)), 0
	for name, s := range scenarios {
		locks++
		wrappers := map[string]string{"bare": "env", "flock": "flock lockfile", "latchkey": lk.Path + " lock L" + strconv.Itoa(locks) + " --"}
		if s.noFork {
			wrappers["flock"] = "flock --no-fork lockfile"
		}
		for kind, wrapper := range wrappers {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				env := append(lk.Environ(), "W="+wrapper, "SERVICE="+service)
				if s.dialogue != nil {
					converse(t, env, s.dialogue)
					return
				}
				b := inSession(t, t.TempDir(), env, s.script)
				if s.steps != nil {
					s.steps(t, b)
				}
				b.wantResult(t, s.want)
			})
		}
	}
}

func TestLockCommandDiesFromASignalThatEndsItsWait(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t)
	inBackground(t, latchkey(t, s.Process, "lock", "L")).out.await(t, "\n")
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		waiter := inBackground(t, latchkey(t, s.Process, "lock", "L", "--ttl", "10m", "--", "echo", "started"))
		eventually(t, "the waiter", func() bool { return s.Count("L/") == 2 })
		waiter.Process.Signal(sig)
		waiter.wantExit(t, -1, "signal received")
		if got := waiter.ProcessState.String(); got != "signal: "+sig.String() || s.Count("L/") != 1 || strings.Contains(waiter.out.String(), "started") {
			t.Errorf("after %v: %s with %q, and %d queue entries", sig, got, &waiter.out, s.Count("L/"))
		}
	}
}

func TestLockCommandReleasesBeforeItDies(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t)
	inBackground(t, latchkey(t, s.Process, "lock", "L", "--ttl", "10m", "--", "sh", "-c", "kill -INT $$")).wantExit(t, -1, "")
	if s.Count("L/") != 0 {
		t.Error("the lock is still held")
	}
}

func TestLockCommandDiesFromAnInterruptAfterItsJob(t *testing.T) {
	t.Parallel()
	b := inBackground(t, latchkey(t, harness.NewProcess(t), "lock", "L", "--hold-at-least", "10000h", "--", "true"))
	b.out.await(t, "limit of 365 days") // printed after the command has exited
	time.Sleep(200 * time.Millisecond)
	b.Process.Signal(syscall.SIGINT)
	b.wantResult(t, b.out.String()+"signal: interrupt")
}
