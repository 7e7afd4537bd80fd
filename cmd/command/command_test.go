package command

import (
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/node/config"
)

// execute runs a command line and returns its exit code and combined output.
func execute(t *testing.T, line string, environ ...string) (int, string) {
	t.Helper()
	var out strings.Builder
	code := Run(t.Context(), strings.Fields(line), Streams{Out: &out, Err: &out, Environ: environ})
	return code, out.String()
}

func TestServerHelpListsEveryCommand(t *testing.T) {
	var help strings.Builder
	if err := config.WriteHelp(&help); err != nil {
		t.Fatal(err)
	}
	for _, c := range newRoot(Streams{}).Commands() {
		if !c.Hidden && !strings.Contains(help.String(), "\n  "+c.Name()+"  ") {
			t.Errorf("latchkey --help omits %s", c.Name())
		}
	}
}

func TestKnown(t *testing.T) {
	for line, want := range map[string]bool{
		"": false, "--name lock": false, "-h": false, "help": false, "version": false, "--name dev": false, "dev-node": false,
		"lock": true, "help locks": true, "completion zsh": true, "__complete lo": true,
	} {
		if got := Known(strings.Fields(line)); got != want {
			t.Errorf("Known(%q) = %t", line, got)
		}
	}
}

func TestGoFlagSyntax(t *testing.T) {
	for line, want := range map[string]string{
		"lock -ttl 5s a -shared -wait -1s -- ls -l -- -x": "lock a --ttl=5s --shared --wait=-1s -- ls -l -- -x",
		"locks -by-waiters -endpoints=x ls":               "locks ls --by-waiters --endpoints=x",
		"locks force-release -- -a 7 -reason -json":       "locks force-release --reason=-json -- -a 7",
		"snapshot -name status restore f":                 "snapshot restore f --name=status",
	} {
		if got := strings.Join(normalize(newRoot(Streams{}), strings.Fields(line)), " "); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestArguments(t *testing.T) {
	for _, tc := range []struct {
		line string
		code int
		want string
	}{
		{"lock -h", 0, "--ttl"},
		{"lock -help-all", 0, "--password"},
		{"help locks ls --help-all", 0, "--cacert"},
		{"help locks ls", 0, "--by-waiters"},
		{"recover -help", 0, "--output"},
		{"lock a --tll 5s", 2, "unknown flag: --tll"},
		{"lock a -pasword=hunter2", 2, "unknown flag: --pasword"},
		{"lock a --client -- true", 2, "needs an argument"},
		{"locks ls --jsno", 2, "unknown flag"},
		{"locks lst", 2, `unknown command "lst"`},
		{"locks force-release L 63abc", 2, "invalid token"},
		{"locks force-release L 63.5", 2, "invalid token"},
		{"locks force-release L 0x3f", 2, "invalid token"},
		{"locks ls", 2, "ETCDCTL_DIAL_TIMEOUT is not a valid duration"},
		{"locks ls --dial-timeout 1s --endpoints ,", 2, "--endpoints is empty"},
		{"snapshot -data-dir d status missing", 1, "missing: no such file"},
		{"dev 3", 2, "wrong number of arguments"},
		{"dev --nodes 0", 2, "--nodes must be between 1 and 9"},
		{"dev --nodes three", 2, `invalid argument "three"`},
		{"dev --shards -1", 2, "--shards must be between 1 and 64"},
		{"dev --port 65531", 2, "--port must be between 0 and 65530"},
		{"dev --port 0 --dir=", 2, "--dir is empty"},
		{"completion bash", 0, "__start_latchkey"},
		{"completion csh", 2, "unknown command"},
		{"__complete locks fo", 0, "force-release"},
		{"__complete lock a --sh", 0, "--shared"},
		{"__complete --name a --data", 0, "--data-dir"},
	} {
		code, out := execute(t, tc.line, "ETCDCTL_PASSWORD=hunter2", "ETCDCTL_USER=root:hunter2", "ETCDCTL_DIAL_TIMEOUT=soon")
		if code != tc.code || !strings.Contains(out, tc.want) || strings.Contains(out, "hunter2") {
			t.Errorf("%s: got %d, %q; want %d, %q and no password", tc.line, code, out, tc.code, tc.want)
		}
	}
}

func TestTablesEscapeUserText(t *testing.T) {
	var out strings.Builder
	p := newPrinter(&out, false)
	p.row("a\tb\nc", "\x1b[2J\xff\u202e", "größe")
	if err := p.flush(); err != nil || out.String() != `a\tb\nc  \x1b[2J\xff\u202e  größe`+"\n" {
		t.Errorf("got %q, %v", out.String(), err)
	}
}
