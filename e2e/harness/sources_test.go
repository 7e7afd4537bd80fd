package harness

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestSourcesExcludeTestsAndPages(t *testing.T) {
	sources := strings.Fields("go.mod .ci/java lock/lock.go console/static/app.js clients/python/lock.py")
	others := strings.Fields("README.md docs/chart.svg lock/lock_test.go .git/index default.latchkey/LOCK clients/python/__pycache__/lock.pyc")
	root := t.TempDir()
	for _, name := range slices.Concat(sources, others) {
		file := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	paths, err := listSources(root)
	var got []string
	for _, p := range Must(t, paths, err) {
		got = append(got, strings.TrimPrefix(p, root+"/"))
	}
	want := append(sources, "lock")
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("the sources are %v, want %v", got, want)
	}
}
