package lint

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// maxClientModules bounds the modules that provide the client libraries' dependencies and those of their tests.
const maxClientModules = 24

// go mod tidy in an application also loads the tests of the packages that it imports, with all build tags.
func TestClientsNeedFewModules(t *testing.T) {
	list := func(args ...string) []string {
		cmd := exec.CommandContext(t.Context(), "go", append([]string{"list", "-deps", "-tags=integration,soak,clients"}, args...)...)
		cmd.Dir = root(t)
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v: %v", cmd, err)
		}
		return slices.Compact(slices.Sorted(strings.FieldsSeq(string(out))))
	}
	own := list("-f", "{{if and .Module .Module.Main}}{{.ImportPath}}{{end}}", "./client", "./fence")
	if modules := list(append([]string{"-test", "-f", "{{with .Module}}{{.Path}}{{end}}"}, own...)...); len(modules) > maxClientModules {
		t.Errorf("%d modules, want at most %d; these packages' tests must not import the server: %v", len(modules), maxClientModules, own)
	}
}
