package main

import (
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func directoryWith(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// checkFiles compares the entries of a directory with the wanted files and their contents.
func checkFiles(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	names, err := fs.Glob(os.DirFS(dir), "*")
	if err != nil {
		t.Fatal(err)
	}
	got := make(map[string]string)
	for _, name := range names {
		text, _ := os.ReadFile(filepath.Join(dir, name)) // a directory has no text
		got[name] = string(text)
	}
	if !maps.Equal(want, got) {
		t.Errorf("%s (-want +got):\n%s", dir, cmp.Diff(want, got))
	}
}

func TestCgroupFiles(t *testing.T) {
	for version, c := range map[string]struct{ parent, child map[string]string }{
		"v1": {
			parent: map[string]string{"cpu.cfs_quota_us": "-1\n"},
			child:  map[string]string{"cpu.cfs_period_us": "15000", "cpu.cfs_quota_us": "1050", "cgroup.procs": "42"},
		},
		"v2": {
			parent: map[string]string{"cgroup.subtree_control": "cpuset cpu io\n"},
			child:  map[string]string{"cpu.max": "1050 15000", "cgroup.procs": "42"},
		},
	} {
		t.Run(version, func(t *testing.T) {
			dir := directoryWith(t, c.parent)
			h, err := openHierarchy(dir)
			if err != nil {
				t.Fatal(err)
			}
			g, err := h.create()
			if err != nil {
				t.Fatal(err)
			}
			if err := g.add(42); err != nil {
				t.Fatal(err)
			}
			if err := g.limit(0.07, 15*time.Millisecond); err != nil {
				t.Fatal(err)
			}
			checkFiles(t, g.dir, c.child)
			if err := g.remove(); err != nil {
				t.Fatal(err)
			}
			checkFiles(t, dir, c.parent)
		})
	}
}

func TestRunSaysWhatCapsNeed(t *testing.T) {
	for _, files := range []map[string]string{nil, {"cgroup.subtree_control": "cpuset memory\n"}} {
		dir := directoryWith(t, files)
		err := run(t.Context(), []string{"-cgroup", dir}, io.Discard, io.Discard)
		if err == nil || !strings.Contains(err.Error(), "no CPU controller in "+dir) || !strings.Contains(err.Error(), "Run as root") {
			t.Errorf("with %v: %v", files, err)
		}
		checkFiles(t, dir, files)
	}
}
