//go:build integration && deploy

package smoke

import (
	"debug/buildinfo"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Under .ci/run, end-to-end tests must run the build that .goreleaser.yaml and the Dockerfile release.
func TestServerHasTheSettingsOfARelease(t *testing.T) {
	server, err := harness.Server()
	info, err := buildinfo.ReadFile(harness.Must(t, server, err))
	settings := harness.Must(t, info, err).Settings
	for _, want := range []debug.BuildSetting{{Key: "CGO_ENABLED", Value: "0"}, {Key: "-trimpath", Value: "true"}, {Key: "-tags", Value: "grpcnotrace"}} {
		if !slices.Contains(settings, want) {
			t.Errorf("the server lacks %v; it has %v", want, settings)
		}
	}
}
