//go:build upgrade

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/releasebuild"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// release is the commit of an earlier release.
type release string

// The releases that are upgraded from. Add a new one here, to .ci/apidiff, to internal/test/releases and to
// the tests that list releases.
const (
	firstRelease   release = "dc980ad2e94d9591f2c17e3182ae0d0699c747fe"
	secondRelease  release = "45a4d849efb7d671827f46b9a8af2b972239d0c9"
	thirdRelease   release = "9a75e2cd7b486836050addfeaf0ad8c0385f7b9e"
	fourthRelease  release = "2aaab8f204de8da935381a474267b889e48ba359"
	fifthRelease   release = "7211a4c9c2490f5fde5299ed9eff21a64a1d2ff1" // 1.0
	sixthRelease   release = "b1330f2cd39c0a505638df1ba877654310f64f51" // 1.1
	seventhRelease release = "4b36292a96c0cce82ca94b76b22504c35c7e4f7e" // 1.2
	eighthRelease  release = "4b338f0b35018e3333b0cf2d75175e9efe28a5cd" // 1.3

	// Only the soak tier builds other releases than this one.
	latestRelease = eighthRelease
)

// latestVersion is the cluster version of latestRelease.
const latestVersion = 17

// String returns the abbreviated commit.
func (r release) String() string { return string(r[:7]) }

// server returns the path of the release's server. It builds the server only if the user's cache
// directory has none for this commit and Go version.
func (r release) server(t *testing.T) string {
	t.Helper()
	if !testenv.Soak && r != latestRelease {
		t.Fatalf("release %s is too old to be built in CI; give this test the tag soak", r)
	}
	cache, err := os.UserCacheDir()
	succeed(t, err)
	toolchain, err := output("go", "env", "GOVERSION", "GOOS", "GOARCH")
	succeed(t, err)
	key := string(r) + "-nocgo-" + strings.Join(strings.Fields(toolchain), "-")
	bin := filepath.Join(cache, "latchkey-e2e", "releases", key, "latchkey")
	if _, err = os.Stat(bin); errors.Is(err, fs.ErrNotExist) {
		err = r.build(t.Context(), t.TempDir(), bin)
	}
	return harness.Must(t, bin, err)
}

// build builds the release's server in the directory work and installs it as bin.
func (r release) build(ctx context.Context, work, bin string) error {
	root, err := output("git", "rev-parse", "--show-toplevel")
	if err != nil {
		return fmt.Errorf("this test needs a clone with its history: %w", err)
	}
	archive, built := filepath.Join(work, "source.tar"), filepath.Join(work, "built")
	for _, args := range [][]string{
		{"git", "-C", root, "archive", "--output", archive, string(r)},
		{"tar", "-xf", archive, "-C", work},
	} {
		if _, err := output(args[0], args[1:]...); err != nil {
			return fmt.Errorf("extract %s: %w", r, err)
		}
	}
	build := releasebuild.Command(ctx, built, "./cmd/latchkey")
	build.Dir, build.Env = work, append(build.Env, "GOGC=400")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w: %s", r, err, out)
	}
	return install(built, bin)
}

// install copies a program atomically, so that neither an interrupted nor a concurrent run sees part of it.
func install(from, to string) error {
	program, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(to), "partial-")
	if err != nil {
		return err
	}
	_, err = f.Write(program)
	if err = errors.Join(err, f.Chmod(0o700), f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return os.Rename(f.Name(), to)
}

// output runs a command and returns its standard output.
func output(name string, args ...string) (string, error) {
	out, err := exec.Command(name, args...).Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%w: %s", err, failed.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}
