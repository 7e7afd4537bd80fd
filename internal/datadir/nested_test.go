package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// touch creates empty files and their directories.
func touch(t *testing.T, fsys vfs.FS, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if err := errors.Join(fsys.MkdirAll(fsys.PathDir(path), 0o700), write(fsys, path, "")); err != nil {
			t.Fatal(err)
		}
	}
}

// refused checks that both a start and its validation fail with an error that has some text.
func refused(t *testing.T, c Config, text string) {
	t.Helper()
	_, inspected := Inspect(c)
	_, opened := Open(c)
	for _, err := range []error{inspected, opened} {
		if !errors.Is(err, ErrNested) || !strings.Contains(err.Error(), text) || !strings.Contains(err.Error(), "--data-dir") {
			t.Errorf("got %v, want a refusal with %q and a remedy", err, text)
		}
	}
}

func TestNoClusterAboveAnother(t *testing.T) {
	for dir, file := range map[string]string{
		"data/restored":             "restore/backup",
		"data/restored/n1.latchkey": "restore/backup",
		"data/restore":              "restore/backup",
		"data/tmp":                  "state/INSTANCE",
		"data/n1":                   "raft/INSTANCE",
		"data/damaged/1f":           "state/INSTANCE",
		"data/lost+found/#12":       "state/INSTANCE",
		"data/default":              "member/snap/db",
	} {
		fsys := vfs.NewMem()
		touch(t, fsys, dir+"/"+file, dir+"/node.json")
		refused(t, configOn(fsys), dir)
		if _, err := fsys.Stat(dir + "/" + file); err != nil {
			t.Error(err)
		}
	}
}

func TestNoClusterInsideAnother(t *testing.T) {
	fsys := vfs.NewMem()
	if err := restoreBackup(fsys); err != nil {
		t.Fatal(err)
	}
	c := configOn(fsys)
	c.Path = "data/data"
	refused(t, c, "its parent")
}

func TestUnfinishedFirstStartIsCheckedAgain(t *testing.T) {
	for _, begin := range []func(vfs.FS) error{restoreBackup, func(fsys vfs.FS) error {
		d, err := Open(configOn(fsys))
		if err != nil {
			return err
		}
		return d.Close()
	}} {
		fsys := vfs.NewMem()
		if err := begin(fsys); err != nil {
			t.Fatal(err)
		}
		touch(t, fsys, "data/restored/restore/backup")
		refused(t, configOn(fsys), "data/restored")
	}
}

func TestMemberMayKeepOtherData(t *testing.T) {
	fsys := vfs.NewMem()
	touch(t, fsys, "data/old/state/INSTANCE")
	joining := configOn(fsys)
	joining.Join = func(string) (Identity, error) { return Identity{NodeID: 5}, nil }
	d, err := Open(joining)
	if err != nil {
		t.Fatal(err)
	}
	closed(t, d)
	closed(t, open(t, configOn(fsys))) // it was admitted
	closed(t, open(t, configOn(fsys))) // it is initialized
}

func TestUnreadableSubdirectory(t *testing.T) {
	denying := func(dir string) Config {
		fsys := vfs.NewMem()
		touch(t, fsys, dir+"/file")
		return configOn(errorfs.Wrap(fsys, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if strings.HasPrefix(op.Path, dir+"/") || op.Path == dir && op.Kind == errorfs.OpList {
				return &fs.PathError{Op: "open", Path: op.Path, Err: fs.ErrPermission}
			}
			return nil
		})))
	}
	refused(t, denying("data/restored"), "permission denied")
	closed(t, open(t, denying("data/lost+found")))
}

func TestSearchIsBounded(t *testing.T) {
	fsys := vfs.NewMem()
	for i := range maxSearched + 1 {
		touch(t, fsys, fmt.Sprint("data/files/", i))
	}
	refused(t, configOn(fsys), "more than")
}

func TestSearchFollowsLinks(t *testing.T) {
	c, elsewhere := configOn(vfs.Default), t.TempDir()
	c.Path = t.TempDir()
	touch(t, c.FS, filepath.Join(c.Path, "backups", "node.json"))
	for name, target := range map[string]string{"a": ".", "b": ".", "loop": "loop", "dangling": "nothing", "volume": elsewhere} {
		if err := os.Symlink(target, filepath.Join(c.Path, name)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := Inspect(c); err != nil {
		t.Error(err)
	}
	touch(t, c.FS, filepath.Join(elsewhere, "restore", "backup"))
	refused(t, c, filepath.Join(c.Path, "volume"))
}
