package undo

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// Save creates a file that appears only after write has succeeded. It replaces no file, because an existing plan may
// hold the last copy of compacted values.
func Save(path string, write func(io.Writer) error) error {
	if err := checkUnused(path); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".part-")
	if err != nil {
		return fmt.Errorf("%w; choose another --output", err)
	}
	defer func() { _ = os.Remove(f.Name()) }() // a leftover blocks no later run
	buffered := bufio.NewWriter(f)
	if err := cmp.Or(write(buffered), buffered.Flush(), f.Sync(), f.Close()); err != nil {
		return err
	}
	if os.Link(f.Name(), path) == nil {
		return nil
	}
	if err := checkUnused(path); err != nil {
		return err
	}
	return os.Rename(f.Name(), path) // the file system has no hard links
}

func checkUnused(path string) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s: file exists; choose another --output", path)
	}
	return nil
}
