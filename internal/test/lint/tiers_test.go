package lint

import (
	"go/build/constraint"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// stepTags are the build tags with which the steps of .ci/run and .ci/soak run tests on Linux.
var stepTags = []string{"", "integration clients deploy", "upgrade", "integration clients soak", "integration deploy soak", "upgrade soak"}

// runByName are the test files that no tags of stepTags select. A step names them instead.
var runByName = []string{"cmd/latchkey/malloc_linux_test.go"}

// linuxOnly matches the commonest assumptions of Linux: its /proc, and a second loopback address.
var linuxOnly = regexp.MustCompile(`"/proc/|Listen\("tcp", "127\.0\.0\.[2-9]|rig\.(CPU|RSS|PeakRSS|Anonymous)\(`)

// builtWith reports whether the file's build constraint holds on Unix with these tags.
func (s *source) builtWith(t *testing.T, tags string) bool {
	t.Helper()
	line, _, _ := strings.Cut(s.text, "\n")
	if !constraint.IsGoBuild(line) {
		return true
	}
	expr, err := constraint.Parse(line)
	if err != nil {
		t.Fatalf("%s: %v", s.name, err)
	}
	return expr.Eval(func(tag string) bool { return tag == "unix" || slices.Contains(strings.Fields(tags), tag) })
}

func TestEveryTestFileRunsInAStep(t *testing.T) {
	for _, s := range sources(t) {
		runs := slices.ContainsFunc(stepTags, func(tags string) bool { return s.builtWith(t, "linux "+tags) })
		if s.test() && !runs && !slices.Contains(runByName, s.name) {
			t.Errorf("no step builds %s; change its build constraint, or run it in .ci/run", s.name)
		}
	}
}

func TestDefaultTierDoesNotAssumeLinux(t *testing.T) {
	for _, s := range sources(t) {
		if !s.test() || s.folder() == "internal/test/lint" || strings.HasSuffix(s.name, "_linux_test.go") || !s.builtWith(t, "darwin") {
			continue
		}
		if found := linuxOnly.FindString(s.text); found != "" {
			t.Errorf("%s has %s, which needs Linux; move the test to a _linux_test.go file", s.name, found)
		}
	}
}

// Compiling etcd's server would lengthen every first test run.
func TestDefaultTierHasNoEtcdServer(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-tags=", "-deps", "-test", module+"/...").Output()
	if err != nil {
		t.Fatal(err)
	}
	for path := range strings.FieldsSeq(string(out)) {
		if strings.HasPrefix(path, "go.etcd.io/etcd/server/") && !serverParts[path] {
			t.Fatalf("the default tier compiles %s; tag the tests that import etcd's server with integration", path)
		}
	}
}
