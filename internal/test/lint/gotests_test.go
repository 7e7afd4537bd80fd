//go:build integration

package lint

import (
	"os/exec"
	"testing"
)

func TestConcurrentSuitesFailIfAnyFails(t *testing.T) {
	for statuses, passes := range map[string]bool{"0 0 0": true, "1 0 0": false, "0 1 0": false, "0 0 1": false} {
		script := `release_tags= step=any; source ../../../.ci/gotests; suite() { return "$1"; }; at_once suite ` + statuses
		if out, err := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", script).CombinedOutput(); (err == nil) != passes {
			t.Errorf("with the exit statuses %s: %v: %s", statuses, err, out)
		}
	}
}
