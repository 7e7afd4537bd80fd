//go:build upgrade

package upgrade

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/releasebuild"
	"github.com/latchkey-db/latchkey/system"
)

// serverOfNextVersion returns a server that supports a higher cluster version than the latest release, and that version.
// If this build has the release's version, the server only claims the next one, so that it has a version to hold.
func serverOfNextVersion(t *testing.T) (path string, version float64) {
	t.Helper()
	if system.Version == latestVersion {
		return buildWithVersion(t, latestVersion+1), latestVersion + 1
	}
	path, err := harness.Server()
	succeed(t, err)
	return path, system.Version
}

// buildWithVersion builds the server with another system.Version, and returns its path.
func buildWithVersion(t *testing.T, version int) string {
	t.Helper()
	original, err := filepath.Abs("../../system/version.go")
	succeed(t, err)
	source, err := os.ReadFile(original)
	succeed(t, err)
	const line = "\tVersion = %d\n"
	before, after, found := bytes.Cut(source, fmt.Appendf(nil, line, system.Version))
	if !found {
		t.Fatalf("%s does not declare Version", original)
	}
	dir := t.TempDir()
	changed, overlay, server := filepath.Join(dir, "version.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "latchkey")
	succeed(t, os.WriteFile(changed, slices.Concat(before, fmt.Appendf(nil, line, version), after), 0o600))
	replacements, err := json.Marshal(map[string]map[string]string{"Replace": {original: changed}})
	succeed(t, err)
	succeed(t, os.WriteFile(overlay, replacements, 0o600))
	build := releasebuild.Command(t.Context(), server, "../../cmd/latchkey")
	build.Env = append(build.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the server: %v: %s", err, out)
	}
	return server
}
