package smoke

import (
	"debug/buildinfo"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// With another cgo setting than that of go test, the server would need a second compilation of nearly every package.
func TestServerHasTheSettingsOfTheTests(t *testing.T) {
	cgo, err := exec.CommandContext(t.Context(), "go", "env", "CGO_ENABLED").Output()
	want := debug.BuildSetting{Key: "CGO_ENABLED", Value: strings.TrimSpace(string(harness.Must(t, cgo, err)))}
	server, err := harness.Server()
	info, err := buildinfo.ReadFile(harness.Must(t, server, err))
	if settings := harness.Must(t, info, err).Settings; !slices.Contains(settings, want) {
		t.Errorf("the server lacks %v; it has %v", want, settings)
	}
}
