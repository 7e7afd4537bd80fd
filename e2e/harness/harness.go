// Package harness builds and runs the server for end-to-end tests. It provides clients,
// links that can be cut, and a runner for the commands in the documentation.
package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// BinaryVariable names the server that another process of the tests has built.
const BinaryVariable = "LATCHKEY_E2E_BINARY"

// Server builds the server once for all tests of a process and returns its path. What
// another process of the tests has built of the same sources is not linked again.
var Server = sync.OnceValues(func() (string, error) {
	if path := os.Getenv(BinaryVariable); path != "" {
		return path, nil
	}
	dir, err := Dir("latchkey-e2e-")
	if err != nil {
		return "", err
	}
	if err := dependOnSources(); err != nil {
		return "", fmt.Errorf("list sources: %w", err)
	}
	path := filepath.Join(dir, "latchkey")
	if err := buildShared(".", "github.com/latchkey-db/latchkey/cmd/latchkey", path); err != nil {
		return "", fmt.Errorf("build server: %w", err)
	}
	return path, nil
})

// buildShared builds a command, from within a folder, in another folder that processes
// share, one at a time, and copies it: the go command leaves a binary that is current as it
// is.
func buildShared(from, command, path string) (err error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	cache = filepath.Join(cache, "latchkey-e2e")
	if err := os.MkdirAll(cache, 0o700); err != nil {
		return err
	}
	lock, err := os.OpenFile(filepath.Join(cache, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }() // which unlocks it
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	shared := filepath.Join(cache, filepath.Base(path))
	// The build inherits the environment of go test, and so reuses its compiled packages.
	cmd := exec.CommandContext(context.Background(), "go", "build", "-ldflags=-s -w", "-o", shared, command)
	cmd.Dir = from
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	binary, err := os.ReadFile(shared)
	if err != nil {
		return err
	}
	return os.WriteFile(path, binary, 0o700)
}

var (
	dirsMu sync.Mutex
	// dirs are removed when the tests are done. Protected by dirsMu.
	dirs []string
)

// Dir makes a directory that lasts longer than a test: until Run returns.
func Dir(prefix string) (string, error) {
	dir, err := os.MkdirTemp("", prefix)
	if err != nil {
		return "", err
	}
	dirsMu.Lock()
	defer dirsMu.Unlock()
	dirs = append(dirs, dir)
	return dir, nil
}

// Run runs the tests, removes what Dir made, and returns what the process exits with.
func Run(m *testing.M) int {
	code := m.Run()
	dirsMu.Lock()
	defer dirsMu.Unlock()
	for _, dir := range dirs {
		_ = os.RemoveAll(dir) // what is left is a temporary file
	}
	return code
}
