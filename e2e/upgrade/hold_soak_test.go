//go:build upgrade && soak

package upgrade

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/releasebuild"
	"github.com/latchkey-db/latchkey/system"
)

// While this build has the latest release's cluster version, TestHoldRollBackAndFinalize has nothing to hold. A build
// that claims the next version has.
func TestHoldOfTheNextVersion(t *testing.T) {
	if system.Version > latestVersion {
		t.Skip("TestHoldRollBackAndFinalize holds a real version")
	}
	holdRollBackAndFinalize(t, buildWithVersion(t, system.Version+1), system.Version+1)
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
