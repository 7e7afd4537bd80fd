package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestAutoRestoreNeedsOtherSettings(t *testing.T) {
	const auto = "--initial-cluster-state=auto --initial-cluster-token=secret "
	for flags, want := range map[string]string{
		auto:              "requires --backup-url",
		"--backup-url=/b": "--initial-cluster-state=auto",
		auto + "--backup-url=/b --allow-empty-cluster": "<nil>",
		auto + "--backup-url=/b":                       "<nil>",
	} {
		if _, err := Parse(strings.Fields(flags+" --auto-restore"), nil); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", flags, err, want)
		}
	}
}
