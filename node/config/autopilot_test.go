package config

import (
	"strings"
	"testing"
)

func TestAutopilotFlagsAreChecked(t *testing.T) {
	const auto = "--initial-cluster-state=auto"
	for flags, want := range map[string]string{
		auto: "set a secret --initial-cluster-token",
		auto + " --peer-auto-tls --listen-peer-urls=https://localhost:2380 --initial-advertise-peer-urls=https://localhost:2380": "set a secret --initial-cluster-token",
		auto + " --initial-cluster-token=s --name=" + strings.Repeat("n", maxAutoName+1):                                         "requires a --name",
		"--remove-dead-members-after=9s": "at least 10 election timeouts",
		"--min-members=0":                "--min-members",
	} {
		if _, err := Parse(strings.Fields(flags), nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", flags, err, want)
		}
	}
}
