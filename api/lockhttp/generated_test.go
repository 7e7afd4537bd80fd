package lockhttp

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The generator runs on a copy of its files, and must leave them as they are.
func TestGeneratedFilesAreCurrent(t *testing.T) {
	inputs := []string{"api/latchkey/v1/locks.proto", "api/lockhttp/bodies.yaml"}
	outputs := []string{"api/lockhttp/requests.gen.go", "internal/format/lockjson/responses.gen.go", "api/openapi/locks.yaml"}
	const root = "../.."
	dir := t.TempDir()
	for _, name := range slices.Concat(inputs, outputs) {
		check(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o755))
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(readFile(t, root, name)), 0o644))
	}
	out, err := exec.CommandContext(t.Context(), "go", "run", "-C", filepath.Join(root, "tools"), "./jsongen", dir).CombinedOutput()
	if err != nil {
		t.Fatalf("jsongen: %v\n%s", err, out)
	}
	for _, name := range outputs {
		if diff := cmp.Diff(readFile(t, root, name), readFile(t, dir, name)); diff != "" {
			t.Errorf("%s is stale; run go generate ./api/latchkey/v1\n%s", name, diff)
		}
	}
}

func readFile(t *testing.T, dir, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	check(t, err)
	return string(text)
}
