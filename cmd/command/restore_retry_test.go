package command_test

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/cmd/command"
	"github.com/latchkey-db/latchkey/internal/datadir"
)

func TestRestoreRetry(t *testing.T) {
	for name, tc := range map[string]struct {
		files    []string
		replaced bool
	}{
		"killed while copying":     {[]string{"restore/backup", "RESTORE.LOCK"}, true},
		"killed before the rename": {[]string{"restore/backup", "node.json.new"}, true},
		"killed before its exit":   {[]string{"restore/backup", "node.json"}, true},
		"a node has started":       {[]string{"restore/backup", "node.json", "LOCK"}, false},
		"a node's data":            {[]string{"node.json", "raft/log"}, false},
		"a node's identity":        {[]string{"node.json"}, false},
		"other files":              {[]string{"restore/notes"}, false},
	} {
		dir := t.TempDir()
		for _, file := range tc.files {
			os.MkdirAll(filepath.Dir(filepath.Join(dir, file)), 0o700)
			if err := os.WriteFile(filepath.Join(dir, file), []byte("old"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		_, code, stderr := restoreSaved(t.Context(), t, []string{"LATCHKEY_RESTORE_RETRY=true"}, "--data-dir="+dir)
		content, _ := os.ReadFile(filepath.Join(dir, tc.files[0]))
		if (code == 0) != tc.replaced || (string(content) != "old") != tc.replaced {
			t.Errorf("%s: exit code %d, %q; %s has %d bytes", name, code, stderr, tc.files[0], len(content))
		}
	}
}

func TestRestoreRetryKeepsItsSource(t *testing.T) {
	dir, _, _ := restoreSaved(t.Context(), t, nil, "--retry")
	source := datadir.BackupIn(vfs.Default, dir)
	code := command.Run(t.Context(), []string{"snapshot", "restore", source, "--data-dir", dir, "--retry"}, command.Streams{Out: io.Discard, Err: io.Discard})
	if _, err := os.Stat(source); code == 0 || err != nil {
		t.Errorf("exit code %d; the source: %v", code, err)
	}
}

func TestRestoreRetryRefusesARunningAttempt(t *testing.T) {
	dir := t.TempDir()
	lock, err := datadir.DiscardRestore(vfs.Default, dir)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if _, code, stderr := restoreSaved(t.Context(), t, nil, "--retry", "--data-dir="+dir); code != 1 {
		t.Errorf("exit code %d, %q", code, stderr)
	}
}

func TestRestoreReadsTheTokenFromTheEnvironment(t *testing.T) {
	identity := func(environ []string, args ...string) string {
		dir, _, stderr := restoreSaved(t.Context(), t, environ, args...)
		text, err := os.ReadFile(filepath.Join(dir, "node.json"))
		if err != nil {
			t.Fatal(err, stderr)
		}
		return string(text)
	}
	want := identity([]string{"LATCHKEY_INITIAL_CLUSTER_TOKEN=b"}, "--initial-cluster-token=a")
	for _, environ := range [][]string{{"ETCD_INITIAL_CLUSTER_TOKEN=a"}, {"ETCD_INITIAL_CLUSTER_TOKEN=b", "LATCHKEY_INITIAL_CLUSTER_TOKEN=a"}} {
		if identity(environ) != want {
			t.Errorf("%q has no effect", environ)
		}
	}
}
