package command

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/node/config"
)

func TestRestoreReportsItsSteps(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup.db")
	saveWithLayout(t, file, 5, backup.Layout{})
	var p progress
	expect := func(step string, err error) {
		t.Helper()
		if got := p.step.Load(); err != nil || got == nil || !strings.HasPrefix(*got, step) {
			t.Fatalf("the last step is not %q; error %v", step, err)
		}
	}
	from, err := openSource(t.Context(), file, false, Streams{Err: io.Discard}, &p)
	expect("verifying the backup: 0 of 0 MiB", err)
	c, err := config.Parse([]string{"--data-dir", t.TempDir()}, nil)
	if err == nil {
		err = new(restoreFlags).create(t.Context(), c, from, &p)
	}
	expect("building the node's state: 0 of 0 MiB", err)

	done := make(chan struct{})
	close(done)
	f, err := restoreFS{vfs.Default, done, &p}.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := io.ReadAll(f); !errors.Is(err, errInterrupted) {
		t.Errorf("a read after the interrupt: %v", err)
	}
}
