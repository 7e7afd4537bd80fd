//go:build upgrade

package upgrade

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The servers of the releases that are upgraded from. A new release becomes latestRelease, here
// and in .ci/apidiff.
var (
	firstRelease  = release("dc980ad2e94d9591f2c17e3182ae0d0699c747fe")
	latestRelease = release("45a4d849efb7d671827f46b9a8af2b972239d0c9")
)

// release returns a function that builds the server of a commit once and returns its path.
func release(commit string) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		root, err := git("rev-parse", "--show-toplevel")
		if err != nil {
			return "", fmt.Errorf("this test needs a clone with its history: %w", err)
		}
		return build(root, commit)
	})
}

// earlier returns the path of the latest release's server.
func earlier(t *testing.T) string {
	t.Helper()
	bin, err := latestRelease()
	return harness.Must(t, bin, err)
}

// build builds the server of a commit.
func build(root, commit string) (string, error) {
	dir, err := harness.Dir("latchkey-upgrade-")
	if err != nil {
		return "", err
	}
	archive, source, bin := filepath.Join(dir, "source.tar"), filepath.Join(dir, "source"), filepath.Join(dir, "latchkey")
	if err := os.Mkdir(source, 0o755); err != nil {
		return "", err
	}
	compile := exec.Command("go", "build", "-o", bin, "./cmd/latchkey")
	compile.Dir = source
	for _, cmd := range []*exec.Cmd{
		exec.Command("git", "-C", root, "archive", "--output", archive, commit),
		exec.Command("tar", "-xf", archive, "-C", source),
		compile,
	} {
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("build %s: %w: %s", commit, err, out)
		}
	}
	return bin, nil
}

// git returns what git says.
func git(args ...string) (string, error) {
	out, err := exec.Command("git", args...).Output()
	var failed *exec.ExitError
	if errors.As(err, &failed) {
		err = fmt.Errorf("%w: %s", err, failed.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}
