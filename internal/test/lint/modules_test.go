package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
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

// Another version of one library recompiles everything that imports it, such as gRPC and etcd's packages.
// bench/peers is exempt, because the benchmarks compare with etcd and its own requirements.
func TestModulesShareTheirLibraries(t *testing.T) {
	server := requirements(t, ".")
	for _, dir := range []string{"tools", "adapters/gocronlock", "adapters/k8slock", "e2e/clients/clientgo"} {
		for path, version := range requirements(t, dir) {
			if want, shared := server[path]; shared && version != want && !testOnly[path] {
				t.Errorf("%s/go.mod has %s %s, but the root module has %s; require the same version in both", dir, path, version, want)
			}
		}
	}
}

// testOnly are modules of which the root module compiles one small package, for tests.
var testOnly = map[string]bool{"golang.org/x/tools": true, "k8s.io/utils": true}

// requirements returns the version of each module that the go.mod in dir requires.
func requirements(t *testing.T, dir string) map[string]string {
	t.Helper()
	name := filepath.Join(root(t), dir, "go.mod")
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	file, err := modfile.Parse(name, text, nil)
	if err != nil {
		t.Fatal(err)
	}
	versions := make(map[string]string)
	for _, r := range file.Require {
		versions[r.Mod.Path] = r.Mod.Version
	}
	return versions
}
