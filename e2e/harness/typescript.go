package harness

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

// TypeScriptVariable names a directory that `.ci/typescript build` has filled. Without it, tests build the TypeScript client.
const TypeScriptVariable = "LATCHKEY_E2E_TYPESCRIPT"

// TypeScript returns a copy of clients/typescript that is compiled and has its development dependencies.
// Call it from a package directly under e2e.
func TypeScript() (string, error) {
	dir, err := typeScriptDir()
	if err != nil {
		return "", fmt.Errorf("build the TypeScript client: %w", err)
	}
	return dir, nil
}

var typeScriptDir = sync.OnceValues(func() (string, error) {
	for _, source := range []string{"src", "test/programs", "package-lock.json"} {
		if err := dependOn("../../clients/typescript/" + source); err != nil {
			return "", err
		}
	}
	if dir := os.Getenv(TypeScriptVariable); dir != "" {
		return dir, nil
	}
	dir, err := Dir("latchkey-typescript-")
	if err != nil {
		return "", err
	}
	if out, err := exec.Command("../../.ci/typescript", "build", dir).CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return dir, nil
})

// dependOn examines all files under root. The go command caches a test's result until a file changes that the test
// itself has examined.
func dependOn(root string) error {
	return filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err == nil {
			_, err = os.Stat(path)
		}
		return err
	})
}
