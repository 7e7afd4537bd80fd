package harness

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"
)

// notSources are the patterns of files and directories that no child process of a test builds or runs. A test that
// reads one itself, such as a page of the manual, depends on it anyway.
var notSources = []string{"*_test.go", "*.md", "docs", ".git", "*.latchkey", "*.log", "__pycache__", "node_modules", "target", "dist"}

// dependOnSources makes the go command discard the tests' cached result when a source of the module changes. The go
// command tracks only the files that the test process touches, but other processes build the server and run the clients.
func dependOnSources() error {
	root, err := moduleRoot()
	if err != nil {
		return err
	}
	paths, err := listSources(root)
	if err != nil {
		return err
	}
	for _, p := range paths {
		if _, err := os.Lstat(p); err != nil {
			return err
		}
	}
	return nil
}

func moduleRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
		if dir == filepath.Dir(dir) {
			return "", os.ErrNotExist
		}
		dir = filepath.Dir(dir)
	}
}

// listSources returns the sources below dir. It includes the directories of Go packages, whose modification time
// reveals a new file.
func listSources(dir string) ([]string, error) {
	entries, err := readDirUntracked(dir)
	if err != nil {
		return nil, err
	}
	var paths []string
	isPackage := false
	for _, e := range entries {
		switch name := e.Name(); {
		case !isSource(name):
		case e.IsDir():
			below, err := listSources(filepath.Join(dir, name))
			if err != nil {
				return nil, err
			}
			paths = append(paths, below...)
		default:
			paths = append(paths, filepath.Join(dir, name))
			isPackage = isPackage || filepath.Ext(name) == ".go"
		}
	}
	if isPackage {
		paths = append(paths, dir)
	}
	return paths, nil
}

func isSource(name string) bool {
	return !slices.ContainsFunc(notSources, func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // the patterns are valid
		return matches
	})
}

// readDirUntracked bypasses os.Open, which would make the cached result depend on every entry of the directory.
func readDirUntracked(dir string) ([]fs.DirEntry, error) {
	fd, err := syscall.Open(dir, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	f := os.NewFile(uintptr(fd), dir)
	entries, err := f.ReadDir(-1)
	return entries, errors.Join(err, f.Close())
}
