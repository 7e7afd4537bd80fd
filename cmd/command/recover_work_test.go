package command

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestRecoverRemovesAbandonedWork(t *testing.T) {
	parent := t.TempDir()
	output := filepath.Join(parent, "out.db")
	running, remove, err := makeWork(output)
	if err != nil {
		t.Fatal(err)
	}
	defer remove()
	// A copy is what a killed process leaves: the same files without the lock.
	killed, foreign := filepath.Join(parent, "other.db.work-1"), output+".work-notes"
	if err := errors.Join(os.CopyFS(killed, os.DirFS(running)), os.Mkdir(foreign, 0o700)); err != nil {
		t.Fatal(err)
	}
	Run(t.Context(), []string{"recover", t.TempDir(), "--output", output}, Streams{Out: io.Discard, Err: io.Discard})
	for dir, stays := range map[string]bool{running: true, foreign: true, killed: false} {
		if _, err := os.Stat(dir); (err == nil) != stays {
			t.Errorf("%s should stay: %t; got %v", dir, stays, err)
		}
	}
}
